import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { startCluster } from '../../e2e/cluster.ts';
import { type Daemon, http, scratch, startDaemon, until } from '../../e2e/daemon.ts';
import { bodyOf } from '../../e2e/origin.ts';
import { resolve } from '../../e2e/resolver.ts';
import { isAudit } from '../../support/audits.ts';
import { freePort } from '../../support/ports.ts';

const HOST = 'files.example';
const ADDRESSES = ['127.0.9.1', '127.0.9.2', '127.0.9.3'];
const FILES = Array.from({ length: 10 }, (_, index) => `/files/${index}`);
const [LARGE, VARIED, REMOVED] = ['/large', '/varied', '/removed'];
const GERMAN = { 'accept-language': 'de' };
const sizeOf = (path: string) => (path === LARGE ? 9 << 20 : 2_000);
const contentOf = (path: string, version: number, language = '') =>
  Buffer.alloc(sizeOf(path), bodyOf(path + language, version, 1_001));

/** An origin that can be deployed again, and that records the requests which no client has sent. */
async function startOrigin() {
  const origin = { url: '', version: 1, failures: 0, madeUp: [] as { path: string; status: number }[] };
  const server = createServer(({ url: path = '', headers }, response) => {
    const etag = `"${origin.version}"`;
    const size = sizeOf(path);
    const [, first, last] = /^bytes=(\d+)-(\d*)$/.exec(headers.range ?? '') ?? [];
    const [start, end] = [Number(first ?? 0), Math.min(size, Number(last || size) + 1)];
    const statusOf = () => {
      if (origin.failures-- > 0) return 503;
      if (path === REMOVED && origin.version > 1) return 404;
      return headers['if-none-match'] === etag ? 304 : first ? 206 : 200;
    };
    const status = statusOf();
    if (headers['sec-purpose'] && !isAudit({ headers })) origin.madeUp.push({ path, status });
    if (status >= 400) return void response.writeHead(status).end();
    const language = path === VARIED ? (headers['accept-language'] ?? '') : '';
    response.writeHead(status, {
      etag,
      'cache-control': 'max-age=3600',
      'accept-ranges': 'bytes',
      'surrogate-key': 'all',
      ...(path === VARIED && { vary: 'Accept-Language' }),
      ...(status === 206 && { 'content-range': `bytes ${start}-${end - 1}/${size}` }),
      ...(status !== 304 && { 'content-length': end - start }),
    });
    response.end(status === 304 ? undefined : contentOf(path, origin.version, language).subarray(start, end));
  });
  await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close().closeAllConnections());
  return Object.assign(origin, { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` });
}

const get = (pop: Daemon, path: string, host = HOST) =>
  http({ url: `${pop.ready.http}${path}`, headers: { host, ...(path === VARIED && GERMAN) } });
const statusOf = (pop: Daemon) => pop.rpc<Result<'status'>>('status');
const copiesOf = async (pop: Daemon, kind: string) =>
  (await pop.rpc<Result<'accuracy'>>('accuracy')).copies.find((one) => one.kind === kind)!;

async function expectHits(pop: Daemon, paths: readonly string[], version: number) {
  for (const path of paths) {
    const { headers, body } = await get(pop, path);
    expect(headers['cache-status'], path).toMatch(/; hit/);
    expect(body.equals(contentOf(path, version, path === VARIED ? 'de' : '')), path).toBe(true);
  }
}

async function verdictsOf(pop: Daemon, path: string): Promise<string> {
  const { steps } = await pop.rpc<Result<'explain'>>('explain', { resource: `http://${HOST}${path}` });
  return steps.map(({ verdict }) => verdict).join('\n');
}

/** Does not count the copies, because a PoP may have stored a file for its peer before its own turn. */
const warmed = (pop: Daemon, paths: readonly string[]) =>
  until('the purged files are back', async () => {
    if ((await copiesOf(pop, 'purge')).copies === 0) return false;
    for (const path of paths)
      if (!/^served from this PoP(;|$)/m.test(await verdictsOf(pop, path))) return false;
    return (await statusOf(pop)).warming.purges.length === 0;
  });

describe('Warming', () => {
  it('brings purged files back through a failing origin, and fills a new PoP before DNS names it', async () => {
    const origin = await startOrigin();
    const cluster = await startCluster(scratch(onTestFinished), 3, {
      waitsForPeers: true,
      origin: origin.url,
      addresses: ADDRESSES,
      running: 2,
      founders: (index) => index < 2,
    });
    onTestFinished(async () => void (await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')))));
    await cluster.meshed();
    const old = [...cluster.pops] as [Daemon, Daemon];
    expect((await statusOf(old[1])).warming.join, 'a founder does not wait').toBeNull();
    const kept = [...FILES, VARIED, LARGE];
    for (const pop of old) for (const path of [...kept, REMOVED]) await get(pop, path);

    Object.assign(origin, { version: 2, failures: 2, madeUp: [] });
    await old[0].rpc('purge', { tag: 'all', wait: true });
    for (const pop of old) await warmed(pop, kept);
    const sent = origin.madeUp.filter(({ path, status }) => status === 200 && path !== LARGE);
    // A PoP that is too slow for its peer is bypassed, so only the simulation can demand one request for each file.
    expect(new Set(sent.map(({ path }) => path))).toEqual(new Set([...FILES, VARIED]));
    expect(origin.madeUp.filter(({ status }) => status === 503)).toHaveLength(2);
    for (const pop of old) await expectHits(pop, kept, 2);

    origin.failures = Number.POSITIVE_INFINITY;
    const fresh = await cluster.restart(2);
    await until('the new PoP is warm', async () => (await statusOf(fresh)).warming.join?.state === 'done');
    await until('its peers have heard both notices', () =>
      /PoP is warming.*PoP is serving/s.test(old[0].log()),
    );
    await until(
      'DNS names it',
      async () => (await resolve(old[0], 'cdn.test', '10.2.7.0'))[0] === ADDRESSES[2],
    );
    await expectHits(fresh, kept, 2);
    expect((await copiesOf(fresh, 'join')).copies).toBeGreaterThan(0);

    await fresh.stop();
    expect(
      (await statusOf(await cluster.restart(2))).warming.join,
      'a restarted PoP does not wait',
    ).toBeNull();
  });

  it('revalidates what is only on disk after a soft purge, unless the site has switched it off', async () => {
    const origin = await startOrigin();
    const directory = scratch(onTestFinished);
    const site = (id: string, more = '') =>
      `[[sites]]\nid = "${id}"\nhosts = ["${id}.example"]\norigin = "${origin.url}"\n${more}\n`;
    writeFileSync(join(directory, 'presage.toml'), site('files') + site('cold', 'warm = false'));
    const start = async () => {
      const pop = await startDaemon(join(directory, 'data'), ['--config', join(directory, 'presage.toml')]);
      onTestFinished(async () => void (await pop.stop('SIGKILL')));
      return pop;
    };
    const before = await start();
    for (const path of [...FILES, ...FILES]) await get(before, `/cold${path}`, 'cold.example');
    for (const path of [...FILES, ...FILES]) await get(before, path);
    await until('the requests are counted', async () => {
      const { steps } = await before.rpc<Result<'explain'>>('explain', {
        resource: `http://${HOST}${FILES.at(-1)}`,
      });
      return steps.some(({ facts }) => Number(facts?.requestsPerHour) > 0.1);
    });
    await before.stop();

    const pop = await start();
    await pop.rpc('purge', { tag: 'all', soft: true });
    await until('each file is copied', async () => (await copiesOf(pop, 'purge')).copies >= FILES.length);
    await warmed(pop, FILES);
    expect(origin.madeUp).toHaveLength(FILES.length);
    expect(origin.madeUp).toEqual(expect.arrayContaining(FILES.map((path) => ({ path, status: 304 }))));
    expect(await verdictsOf(pop, FILES[0]!)).toMatch(/(?<!not )replicated because of a purge/);
    await expectHits(pop, FILES, 1);
  });
});
