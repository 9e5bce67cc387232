import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { get } from 'node:https';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { httpsOf, startPebble } from '../acme/pebble.ts';
import { startResolver } from '../acme/resolver.ts';
import { type Daemon, scratch, startDaemon, until } from '../e2e/daemon.ts';
import { startOrigin } from '../e2e/origin.ts';
import { presageIn } from '../support/command.ts';
import { freePort } from '../support/ports.ts';

const HOST = 'www.example.net';
const SIZES = { '/small': 900, '/medium': 300_000, '/large': 9_000_000, '/purged': 900, '/old/page': 900 };
const KEPT = ['hit', 'hit', 'hit', 'miss', 'miss'];

/** Starts a standalone PoP with an automatic certificate, fills it, and purges two of its files. */
async function setUp() {
  const directory = scratch(onTestFinished);
  const [origin, resolver] = await Promise.all([startOrigin(), startResolver()]);
  const [httpPort, httpsPort, peerPort] = [await freePort(), await freePort(), await freePort()];
  origin.sizeOf = (path) => SIZES[path as keyof typeof SIZES] ?? 0;
  resolver.hosts.set(HOST, '127.0.0.1');
  const pebble = await startPebble(directory, { dns: resolver.address, httpPort, badNonces: 0 });
  vi.stubEnv('NODE_EXTRA_CA_CERTS', pebble.listenerCertificate);
  onTestFinished(async () => void (await Promise.all([origin.close(), resolver.close(), pebble.stop()])));
  const start = async (name: string, flags: string) => {
    const pop = await startDaemon(
      join(directory, name),
      `${flags} --dns-resolver ${resolver.address}`.split(' '),
    );
    onTestFinished(async () => void (await pop.stop('SIGKILL')));
    return pop;
  };
  const outcomesAt = async (pop: Daemon) => {
    await until('TLS works', async () => !!(await pebble.handshake(httpsOf(pop), HOST)));
    const outcomes: string[] = [];
    for (const path of Object.keys(SIZES)) {
      const [before, notModified] = [origin.asked.get(path), origin.notModified];
      const request = get(httpsOf(pop) + path, { ca: pebble.root, headers: { host: HOST }, agent: false });
      const [response] = (await once(request, 'response')) as [IncomingMessage];
      await once(response.resume(), 'end');
      expect(response.statusCode).toBe(200);
      outcomes.push(
        origin.asked.get(path) === before ? 'hit' : origin.notModified > notModified ? '304' : 'miss',
      );
    }
    return outcomes;
  };
  const listeners = `--http http://127.0.0.1:${httpPort},https://127.0.0.1:${httpsPort} --listen /ip4/127.0.0.1/tcp/${peerPort}`;
  const site = `--origin ${origin.url} --domain ${HOST} --accept-terms on --authority ${pebble.directory} --http-warm off`;
  const flags = `--name a ${listeners} ${site}`;
  const first = await start('a', flags);
  await outcomesAt(first);
  await first.rpc('purge', { url: `https://${HOST}/purged` });
  await first.rpc('purge', { prefix: `https://${HOST}/old/` });
  const presage = (line: string) =>
    presageIn(directory, ...line.split(' '), '--dir', join(directory, 'operator'));
  const joinAs = (name: string, more: string) =>
    start(name, `${more} --join ${directory}/operator/tokens/${name}`);
  const startSecond = async () => {
    const second = await joinAs('b', '--http https://127.0.0.1:0 --listen /ip4/127.0.0.1/tcp/0');
    await until('it has the certificate', async () => !!(await pebble.handshake(httpsOf(second), HOST)));
    expect(await second.rpc('purge', { url: `https://${HOST}/small`, wait: true })).toMatchObject({
      missing: [],
    });
    return second;
  };
  return {
    directory,
    origin,
    pebble,
    peerPort,
    first,
    flags,
    start,
    joinAs,
    startSecond,
    outcomesAt,
    presage,
  };
}

describe('A standalone PoP keeps its responses, purges and certificate', () => {
  it('when it invites a second one, also after a failed attempt and a crash', async () => {
    const { directory, pebble, peerPort, first, flags, start, startSecond, outcomesAt, presage } =
      await setUp();
    const invite = (more = '') => presage(`invite b@127.0.0.1 --data-dir a${more}`);
    const blocker = createServer().listen(peerPort, '127.0.0.1');
    expect((await invite()).said).toContain('keeps running alone');
    blocker.close();
    expect(await invite()).toMatchObject({ code: 0 });
    expect(await outcomesAt(first)).toEqual(KEPT);

    const second = await startSecond();
    // Its flags name other listeners than its certificate.
    const doctor = await presageIn(directory, 'doctor', '--data-dir', 'b', '--resolver', '127.0.0.1:1');
    expect(doctor.said).toMatch(/signed by the operator/);
    expect(doctor.said).not.toContain('does not listen');
    expect((await invite()).said).toContain('--replace');
    expect((await presage(`keys show ${directory}/a/cluster/charter.pem`)).said).toContain('"version": 2');
    // Version 2 has only added the region of b.
    expect((await presage('rollback 1')).said).toContain('Unchanged');
    const toml = readFileSync(join(directory, 'operator/charter.toml'), 'utf8');
    writeFileSync(join(directory, 'old.toml'), toml.replace(', "b"', ''));
    expect((await presage('apply old.toml --dry-run')).said).toContain('`regions` lacks b');
    // A member that starts alone cannot know whether it has missed a write that has kept the ETag.
    await Promise.all([first.stop('SIGKILL'), second.stop('SIGKILL')]);
    expect((await outcomesAt(await start('a', flags))).slice(0, 3)).toEqual(['miss', 'miss', 'miss']);
    expect((await invite(' --replace')).said).toContain('The cluster decides');
    expect((await presage('apply operator/charter.toml')).said).toContain('Unchanged');
    expect(pebble.issued()).toBe(1);
    await presage(`keys revoke ${directory}/operator/b.pem`);
    expect((await invite()).said).toContain('--replace');
    expect(await invite(' --replace')).toMatchObject({ code: 0 });
  });

  it('when it joins a cluster with another key and other secrets', async () => {
    const { directory, origin, pebble, peerPort, first, flags, joinAs, startSecond, outcomesAt, presage } =
      await setUp();
    const site = `id = "default"\nhosts = ["${HOST}"]\norigin = "${origin.url}"\ncertificate = "auto"\nwarm = false`;
    writeFileSync(join(directory, 'charter.toml'), `regions = ["eu"]\n${pebble.toml}[[sites]]\n${site}`);
    await presage('keys cluster --name cdn');
    expect((await presage(`keys charter ${directory}/charter.toml`)).said).not.toContain('warning');
    await presage(`keys invite a b --bootstrap 127.0.0.1:${peerPort}`);
    await first.stop();
    const member = await joinAs('a', flags);
    await startSecond();
    expect(await outcomesAt(member), member.log()).toEqual(['miss', 'hit', 'hit', 'miss', 'miss']);
    await member.stop();
    const restarted = await joinAs('a', flags);
    await until('it knows all purges', async () => {
      const { replicas } = await restarted.rpc<{ replicas: { standing: string }[] }>('replicas');
      return replicas.length > 0 && replicas.every(({ standing }) => standing === 'valid');
    });
    expect(await outcomesAt(restarted)).toEqual(['hit', 'hit', 'hit', 'hit', 'hit']);
    expect(pebble.issued()).toBe(1);
  });
});
