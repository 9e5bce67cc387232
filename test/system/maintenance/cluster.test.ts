import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { get, type IncomingMessage } from 'node:http';
import { request } from 'node:https';
import { join } from 'node:path';
import { buffer, text } from 'node:stream/consumers';
import { connect } from 'node:tls';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { HEALTH_PATH } from '../../../node/http/admission/probes.ts';
import { startCluster, type TestCluster } from '../../e2e/cluster.ts';
import { type Daemon, http, scratch, until } from '../../e2e/daemon.ts';
import { bodyOf, startOrigin, type TestOrigin } from '../../e2e/origin.ts';
import { resolve } from '../../e2e/resolver.ts';
import { ONE } from '../../integration/http/certificates.ts';
import { presage as run } from '../../support/command.ts';
import { elapse } from '../../support/real-time.ts';

const HOST = 'files.example';
const SHOP = 'shop.example';
const ADDRESSES = ['127.0.18.1', '127.0.18.2'];
const LARGE = 100_000_000;

const directory = scratch(afterAll);
let origin: TestOrigin;
let cluster: TestCluster;
let token: string;

const pop = (index: number) => cluster.pops[index]!;
const fetchAt = (index: number, path: string, host = HOST) =>
  http({ url: pop(index).ready.http + path, headers: { host } });
const serves = async (path: string, version: number, host = HOST) =>
  (await fetchAt(1, path, host)).body.equals(bodyOf(path, version, 4_000));
/** Waits until the DNS server of PoP `at` sends the clients near pop1 to PoP `to`. */
const routed = (at: number, to: number) =>
  until(
    `DNS returns pop${to}`,
    async () => (await resolve(pop(at), 'cdn.test', '10.1.7.0')).join() === ADDRESSES[to],
  );
const lastPurge = async (at: number) =>
  (await pop(at).rpc<Result<'purges'>>('purges', { limit: 1 })).purges[0];

async function presage({ dataDir }: Daemon, line: string) {
  const { code, out } = await run([...line.split(' '), '--data-dir', dataDir]);
  return { code, output: out.trim() };
}

/** Starts a download from pop1 that stalls until its body is read. */
async function download(): Promise<IncomingMessage> {
  return (
    await once(get(`${pop(1).ready.http}/large`, { headers: { host: HOST }, agent: false }), 'response')
  )[0];
}

async function remote(line: string, given: Record<string, string> = {}, body = '') {
  const [method, path] = line.split(' ');
  const headers = { host: HOST, authorization: `Bearer ${token}`, ...given };
  const options = { method, path, headers, ca: ONE.certificate, servername: 'one.example', agent: false };
  const [response] = await once(request(pop(0).ready.purge!, options).end(body), 'response');
  return { status: response.statusCode, body: JSON.parse(await text(response)) };
}

beforeAll(async () => {
  origin = await startOrigin();
  origin.sizeOf = (path) => (path === '/large' ? LARGE : 4_000);
  const pem = join(directory, 'purge.pem');
  writeFileSync(pem, `${ONE.certificate}\n${ONE.key}\n`, { mode: 0o600 });
  cluster = await startCluster(directory, 2, {
    origin: origin.url,
    addresses: ADDRESSES,
    epoch: '30s',
    site: `shield = "off"\nwarm = false\n[[sites]]\nid = "shop"\nhosts = ["${SHOP}"]\norigin = "${origin.url}"\nallow = ["pop1"]`,
    flags: () => [
      ...['--purge-listen', '127.0.0.1:0', '--purge-tls-certificate', pem, '--purge-tls-key', pem],
      ...['--rpc', '127.0.0.1:0', '--http-grace', '2m'],
    ],
  });
  await cluster.meshed();
  await until('pop1 is ready', async () => (await fetchAt(1, HEALTH_PATH)).status === 200);
  token = (await presage(pop(0), 'token create cms --site main')).output;
});

afterAll(async () => {
  await Promise.all(cluster.pops.map((one) => one.stop('SIGKILL')));
  await origin.close();
});

describe('Remote purges', () => {
  const keys = Array.from({ length: 256 }, (_, n) => `dir-${n}`);
  const magentoBatch = Array.from({ length: 333 }, (_, n) => `((^|,)dir-${n}(,|$))`).join('|');
  it.each([
    ['/a/1', 'PURGE /a/1', {}, ''],
    ['/b/1', 'PURGE /b/.*', { 'x-purge-method': 'regex' }, ''],
    ['/c/1', 'PURGE /', { xkey: 'dir-c' }, ''],
    ['/d/1', `POST /purge/${HOST}/d/1`, { 'fastly-soft-purge': '1' }, ''],
    ['/255/1', 'POST /service/main/purge', {}, JSON.stringify({ surrogate_keys: keys })],
    ['/f/1', 'BAN /tags', { 'cache-tags': 'dir-f' }, ''],
    ['/g/1', 'PURGEKEYS /', { 'xkey-purge': 'dir-g' }, ''],
    ['/332/1', 'PURGE /', { 'x-magento-tags-pattern': magentoBatch }, ''],
    ['/h/1', 'PURGE /', { 'clear-cache': 'true' }, ''],
    ['/e/1', 'POST /service/main/purge_all', {}, ''],
  ])(
    'removes %s from another PoP by %s, in the site of the token only',
    async (path, line, headers, body) => {
      for (const host of [HOST, SHOP])
        await until('it is stored', async () =>
          /hit; ttl/.test((await fetchAt(1, path, host)).headers['cache-status']!),
        );
      origin.versions.set(path, 2);
      const { status } = await remote(line, headers, body);
      expect([200, 202]).toContain(status);
      // On a busy machine, the acknowledgments may arrive after the response.
      if (status === 202) await until('pop1 has applied it', () => serves(path, 2));
      expect([await serves(path, 2), await serves(path, 1, SHOP)]).toEqual([true, true]);
    },
  );

  it('lists purges on every PoP, but hides targets from other sites and from PoPs that are not allowed', async () => {
    // After a 202, pop1 may apply the purge before pop0 has its acknowledgment.
    await expect
      .poll(() => lastPurge(1))
      .toMatchObject({
        by: 'token cms',
        kind: 'site',
        issuerName: 'pop0',
        missing: [],
      });
    await presage(pop(1), `purge http://${SHOP}/secret`);
    await expect
      .poll(() => lastPurge(0))
      .toMatchObject({
        target: '',
        acknowledged: [{ name: 'pop1' }, { name: 'pop0', afterMs: expect.any(Number) }],
      });
    expect((await presage(pop(1), 'purges')).output).toMatch(/pop0, pop1 .* shop.example\/secret/);
    expect((await remote('GET /purges?limit=1')).body.purges).toMatchObject([{ site: 'main' }]);
  });

  it('counts the responses that a soft purge meets', async () => {
    await until('it is stored', async () =>
      /hit; ttl/.test((await fetchAt(0, '/soft')).headers['cache-status']!),
    );
    expect((await presage(pop(0), `purge http://${HOST}/soft --soft`)).output).toContain(
      'marked as stale on this PoP: 1',
    );
  });

  it('purges for a plugin that disconnects without waiting for the response', async () => {
    const port = Number(new URL(pop(0).ready.purge!).port);
    const socket = connect({ host: '127.0.0.1', port, ca: ONE.certificate }).on('error', () => undefined);
    socket.end(`PURGE /hasty HTTP/1.1\r\nHost: ${HOST}\r\nFastly-Key: ${token}\r\n\r\n`).resume();
    await expect.poll(() => lastPurge(0)).toMatchObject({ target: `${HOST}/hasty` });
  });

  it('refuses other sites, other methods, and wrong, expired or revoked tokens', async () => {
    const statusWith = async (key: string) =>
      (await remote('GET /service/main', { 'fastly-key': key })).status;
    expect((await remote('PURGE /a/1', { host: SHOP })).status).toBe(403);
    expect((await remote('POST /service/shop/purge_all')).status).toBe(403);
    expect((await remote('POST /rpc')).status).toBe(404);
    expect((await remote('PURGE /', { 'surrogate-key': '' })).status).toBe(400);
    expect(
      (await remote('GET /service/main', { authorization: `Basic ${btoa(`any:${token}`)}` })).status,
    ).toBe(200);
    const brief = (await presage(pop(0), 'token create brief --site main --for 1ms')).output;
    const old = (await presage(pop(0), 'token create old --site main')).output;
    expect(await statusWith(old)).toBe(200);
    await presage(pop(0), 'token revoke old');
    expect(await Promise.all(['', `${token}x`, brief, old].map(statusWith))).toEqual([401, 401, 401, 401]);
  });

  it('logs purges without a token, but no flood of them', async () => {
    for (let n = 0; n < 40; n++)
      expect(await remote('BAN /flood', { authorization: '' })).toMatchObject({
        status: 401,
        body: { msg: 'no token, and 127.0.0.1 is not in purge.networks' },
      });
    await expect.poll(() => pop(0).log()).toContain('/flood');
    expect(
      pop(0)
        .log()
        .match(/\/flood/g)?.length,
    ).toBeLessThan(20);
  });
});

describe('Maintenance', () => {
  it('finishes a download of 100 MB after SIGTERM, and leaves DNS meanwhile', async () => {
    await routed(0, 1);
    const body = await download();
    const stopped = pop(1).stop();
    await routed(0, 0);
    await elapse(2_000, 'slowness');
    expect((await buffer(body)).equals(bodyOf('/large', 1, LARGE))).toBe(true);
    expect(await stopped).toBe(0);
  });

  it('fails purge --wait while a PoP is missing, unless it is drained', async () => {
    const purge = () => presage(pop(0), `purge http://${HOST}/a/1 --wait`);
    expect(await purge()).toEqual({ code: 1, output: expect.stringMatching(/pop1 +missing/) });
    expect(await remote('PURGE /a/1')).toMatchObject({ status: 202, body: { missing: ['pop1'] } });
    expect((await remote('PURGE /a/1', { 'fastly-key': token })).status).toBe(200);
    expect((await presage(pop(0), 'drain pop1 --no-wait --reason disk')).code).toBe(0);
    expect(await purge()).toEqual({ code: 0, output: expect.stringMatching(/pop1 +drained/) });
    expect(await lastPurge(0)).toMatchObject({ missing: [], drained: [{ name: 'pop1' }] });
  });

  it('keeps a PoP drained when it returns, and lists its late acknowledgment', async () => {
    await cluster.restart(1);
    await until('pop1 has caught up', async () => (await lastPurge(0))?.acknowledged.length === 2);
    expect((await presage(pop(1), 'status')).output).toMatch(/pop1 is drained by pop0 since .*: disk/);
    await Promise.all([routed(0, 0), routed(1, 0)]);
  });

  it('answers probes without a token: alive, but not ready', async () => {
    const { rpc, http: edge } = pop(1).ready;
    for (const base of [rpc, edge + HEALTH_PATH]) {
      expect((await http({ url: `${base}/healthz` })).status).toBe(200);
      expect(await http({ url: `${base}/readyz` })).toMatchObject({
        status: 503,
        text: expect.stringContaining('drained'),
      });
    }
  });

  it('waits for the TTL and for running responses', async () => {
    const body = await download();
    await until('the TTL has passed', async () => {
      const { code, output } = await presage(pop(1), 'drain --for 2h --timeout 3s');
      expect(code).toBe(1);
      return output.includes('still in progress: 1 response,');
    });
    await once(body.resume(), 'end');
    expect((await presage(pop(1), 'drain --for 2h')).code).toBe(0);
    expect((await presage(pop(0), 'peers')).output).toMatch(/pop1 is drained since .* until .*: disk/);
  });

  it('warns before the last PoP is drained, and returns PoPs to DNS', async () => {
    expect((await presage(pop(0), 'drain --no-wait')).output).toMatch(/still returns pop0 for the site main/);
    for (const name of cluster.names) expect((await presage(pop(0), `undrain ${name}`)).code).toBe(0);
    await Promise.all([routed(0, 1), routed(1, 1)]);
    expect((await fetchAt(1, HEALTH_PATH)).status).toBe(200);
  });

  it('returns to DNS by itself after a restart without a drain', async () => {
    await pop(1).stop();
    await routed(0, 0);
    await cluster.restart(1);
    await routed(0, 1);
  });
});
