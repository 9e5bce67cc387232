import { execFile } from 'node:child_process';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { PeerCertificate } from 'node:tls';
import { promisify } from 'node:util';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import type { Result } from '../../node/admin/rpc/methods/methods.ts';
import { httpsOf, type Pebble, startPebble } from '../acme/pebble.ts';
import { startResolver } from '../acme/resolver.ts';
import { startCluster } from '../e2e/cluster.ts';
import { type Daemon, http, PRESAGE, scratch, startDaemon, until } from '../e2e/daemon.ts';
import { startOrigin } from '../e2e/origin.ts';
import { freePort } from '../support/ports.ts';
import { installed } from '../support/programs.ts';

/** Starts an origin, a resolver and Pebble, which the daemons of this test trust. */
async function startWorld() {
  const directory = scratch(onTestFinished);
  const origin = await startOrigin();
  onTestFinished(() => origin.close());
  const resolver = await startResolver();
  onTestFinished(() => resolver.close());
  const httpPort = await freePort();
  const pebble = await startPebble(directory, { dns: resolver.address, httpPort });
  onTestFinished(() => pebble.stop());
  vi.stubEnv('NODE_EXTRA_CA_CERTS', pebble.listenerCertificate);
  vi.stubEnv('PRESAGE_DNS_RESOLVER', resolver.address);
  onTestFinished(() => void vi.unstubAllEnvs());
  return { directory, origin, resolver, httpPort, pebble };
}

const problemsOf = async (pop: Daemon) => (await pop.rpc<Result<'status'>>('status')).lacks;
const listed = async (pop: Daemon) =>
  (await pop.rpc<Result<'certificate.list'>>('certificate.list')).certificates;

/** Waits until all PoPs prove `name` with the same certificate, which has another key than `previous`. */
async function servedBy(pebble: Pebble, pops: readonly Daemon[], name: string, previous?: PeerCertificate) {
  let served: PeerCertificate[] = [];
  await until(`all PoPs serve a new certificate for ${name}`, async () => {
    const failures = (await Promise.all(pops.map(listed))).flat().flatMap(({ failure }) => failure ?? []);
    expect(failures).toEqual([]);
    served = await Promise.all(pops.map((pop) => pebble.handshake(httpsOf(pop), name)));
    return served.every(
      ({ raw, pubkey }) => raw.equals(served[0]!.raw) && !previous?.pubkey?.equals(pubkey!),
    );
  });
  return served[0]!;
}

/** Checks that neither a PoP's files, nor its log, nor its RPC results contain a key or a certificate in the clear. */
async function expectSecrecy(pop: Daemon): Promise<void> {
  const files = readdirSync(pop.dataDir, { recursive: true, withFileTypes: true })
    .filter((file) => file.isFile() && file.name !== 'pop.key' && file.name !== 'transfer.pem')
    .map((file) => readFileSync(join(file.parentPath, file.name), 'latin1'));
  const results = await Promise.all(
    ['status', 'overview', 'config', 'certificate.list'].map((name) => pop.rpc(name)),
  );
  expect([...files, pop.log(), JSON.stringify(results)].filter((text) => /-----BEGIN/.test(text))).toEqual(
    [],
  );
}

describe.runIf(installed('pebble', 'openssl'))('Automatic certificates', () => {
  it('work on a standalone PoP, which explains a failure and keeps its state through a crash', async () => {
    const { directory, origin, resolver, httpPort, pebble } = await startWorld();
    const file = join(directory, 'presage.toml');
    const configure = (hosts: string[]) =>
      writeFileSync(
        file,
        `${pebble.toml}[[sites]]\nid = "www"\nhosts = ${JSON.stringify(hosts)}\norigin = "${origin.url}"\n` +
          'certificate = "auto"\nhttpsRedirect = true\n',
      );
    const start = async () => {
      const listeners = ['--http', `http://127.0.0.1:${httpPort}`, '--http', 'https://127.0.0.1:0'];
      const started = await startDaemon(join(directory, 'data'), ['--config', file, ...listeners]);
      onTestFinished(async () => void (await started.stop('SIGKILL')));
      return started;
    };
    resolver.hosts.set('www.example.test', '127.0.0.1');
    configure(['www.example.test']);
    let pop = await start();
    const first = await servedBy(pebble, [pop], 'www.example.test');
    expect(await problemsOf(pop)).toEqual([]);

    // The new name has no address yet.
    configure(['www.example.test', 'new.example.test']);
    pop.process.kill('SIGHUP');
    await until('the order fails', async () => (await problemsOf(pop)).length > 0);
    const problem =
      /^the certificate of site www has 89 days left and could not be replaced .*HTTP-01 for new.example.test failed.*: Point the name/;
    expect(await problemsOf(pop)).toEqual([expect.stringMatching(problem)]);
    const [waiting] = await listed(pop);

    await pop.stop('SIGKILL');
    pop = await start();
    expect((await pebble.handshake(httpsOf(pop), 'www.example.test')).raw).toEqual(first.raw);
    expect(await listed(pop)).toEqual([waiting]);
    expect(pebble.orders()).toBe(2);

    resolver.hosts.set('new.example.test', '127.0.0.1');
    const command = [PRESAGE, 'certificate', 'renew', 'www', '--data-dir', pop.dataDir];
    expect((await promisify(execFile)(process.execPath, command)).stdout).toMatch(/www +valid/);
    await servedBy(pebble, [pop], 'new.example.test', first);
    expect(await problemsOf(pop)).toEqual([]);
    expect(await pebble.statusOf(first)).toBe('Valid');
    await expectSecrecy(pop);

    // The origin may run an ACME client of its own.
    const foreign = `http://127.0.0.1:${httpPort}/.well-known/acme-challenge/of-the-origin`;
    expect((await http({ url: foreign, headers: { host: 'www.example.test' } })).headers.via).toBeDefined();
  });

  it('need one order for a cluster, reach only allowed PoPs, and get a new key when one is excluded', async () => {
    const { directory, origin, resolver, httpPort, pebble } = await startWorld();
    const addresses = ['127.0.0.2', '127.0.0.3', '127.0.0.4', '127.0.0.5'];
    const hosts = ['alias.example.test', 'plain.example.test', 'www.cdn.test'];
    const cluster = await startCluster(directory, addresses.length, {
      origin: origin.url,
      addresses,
      site:
        'allow = ["pop0", "pop1", "pop2"]\nprivate = true\nhttpsRedirect = true\n' +
        `certificate = "auto"\ncertificateNames = ["*.r.cdn.test"]\n${pebble.toml}`,
      // The PoPs get the site later, when the resolver knows their ports.
      charter: (toml) =>
        toml.replaceAll('\ncertificate', '\n#certificate').replace('["*"]', JSON.stringify(hosts)),
      flags: (index) => [
        '--http',
        `http://${addresses[index]}:${httpPort}`,
        '--http',
        `https://${addresses[index]}:0`,
        '--http-threads',
        index === 0 || index === 3 ? '2' : '1',
      ],
    });
    onTestFinished(async () => {
      await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
    });
    await cluster.meshed();
    const [stays, leaves, revoked, outside] = cluster.pops as [Daemon, Daemon, Daemon, Daemon];
    // The authority finds all proofs at the one PoP that cannot have ordered.
    resolver.delegate('cdn.test', outside.ready.dns!);
    resolver.hosts.set('plain.example.test', addresses[3]!);
    resolver.aliases.set('_acme-challenge.alias.example.test', 'elsewhere.cdn.test');

    await cluster.updateCharter(0, (toml) => toml.replaceAll('#certificate', 'certificate'));
    const first = await servedBy(pebble, [stays, leaves, revoked], 'plain.example.test');
    for (const name of [...hosts, 'file.r.cdn.test']) await pebble.handshake(httpsOf(stays), name);
    expect(pebble.orders()).toBe(1);
    expect([...new Set(resolver.textQueries)].sort()).toEqual([
      '_acme-challenge.r.cdn.test',
      '_acme-challenge.www.cdn.test',
      'elsewhere.cdn.test',
    ]);
    await expect(pebble.handshake(httpsOf(outside), 'plain.example.test')).rejects.toThrow();
    expect(await listed(outside)).toEqual([]);

    await cluster.revoke(2, 0);
    const second = await servedBy(pebble, [stays, leaves], 'plain.example.test', first);
    await until('the first certificate is revoked', async () => (await pebble.statusOf(first)) === 'Revoked');
    expect((await pebble.handshake(httpsOf(revoked), 'plain.example.test')).raw).toEqual(first.raw);
    expect(pebble.orders()).toBe(2);

    await cluster.updateCharter(0, (toml) => toml.replace('["pop0", "pop1", "pop2"]', '["pop0"]'));
    const third = await servedBy(pebble, [stays], 'plain.example.test', second);
    await until(
      'the second certificate is revoked',
      async () => (await pebble.statusOf(second)) === 'Revoked',
    );
    await until('the excluded PoP no longer proves the name', () =>
      pebble.handshake(httpsOf(leaves), 'plain.example.test').then(
        () => false,
        () => true,
      ),
    );
    expect(await pebble.statusOf(third)).toBe('Valid');
    expect(pebble.orders()).toBe(3);
    for (const pop of [stays, leaves, outside]) await expectSecrecy(pop);
  });
});
