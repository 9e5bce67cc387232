import { brotliCompressSync, gzipSync } from 'node:zlib';
import { afterEach, describe, expect, it } from 'vitest';
import { announce, announceList } from '../../../node/admin/rpc/methods/announce.ts';
import { status } from '../../../node/admin/rpc/methods/status.ts';
import { hasProblems } from '../../../node/admin/rpc/results/status.ts';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { addressIn, STALE_HOST } from '../cluster/operator.ts';
import type { Field, ServerRequest } from '../world/server.ts';
import { CALL, openServices } from '../world/services.ts';
import { DistantCluster, FAR, NEAR, NEIGHBOR } from './world.ts';

const MINUTE_MS = 60_000;
const POPS = [NEAR, FAR, NEIGHBOR];
const FILES: Record<string, string> = {
  '/film.m3u8': '#EXTM3U\n#EXT-X-STREAM-INF:BANDWIDTH=1\nlow.m3u8',
  '/low.m3u8': '#EXTM3U\n0.ts\n#EXT-X-ENDLIST',
  '/0.ts': 'media',
};
const PLAYER = 'https://player.test';
const CORS = { cors: { origins: [PLAYER] } };

type Request = ServerRequest['headers'];
/** What origins say about CORS. */
const ORIGINS = {
  bucket: (request: Request): Field[] =>
    request.origin
      ? [
          ['access-control-allow-origin', request.origin],
          ['vary', 'Origin'],
        ]
      : [],
  varying: (request: Request): Field[] => (request.origin ? ORIGINS.bucket(request) : [['vary', 'Origin']]),
  open: (): Field[] => [['access-control-allow-origin', '*']],
  constant: (): Field[] => [
    ['access-control-allow-origin', PLAYER],
    ['vary', 'Origin'],
  ],
};

let cluster: DistantCluster;
let services: Awaited<ReturnType<typeof openServices>>[];
/** The file that is not published yet, and the Cache-Control of its 404. */
let lacking: readonly [path: string, cacheControl: string] | undefined;
afterEach(() => cluster.stop());

async function start(keys: object, fieldsFor: (request: Request) => Field[]) {
  const table = { id: 'a', hosts: [STALE_HOST], origin: 'http://origin.example', prefetch: false, ...keys };
  const {
    id: _id,
    hosts: _hosts,
    origin: _origin,
    secret: _secret,
    accessKeys: _keys,
    ...site
  } = readSite(table);
  cluster = await DistantCluster.start(site, 'on', { trusted: POPS.map((pop) => addressIn(pop, 1)) });
  services = await cluster.finish(
    Promise.all(POPS.map((pop) => openServices(cluster.pop(pop), () => undefined))),
  );
  lacking = undefined;
  cluster.origin.handler = ({ target: path, headers }) => {
    if (path === lacking?.[0])
      return { status: 404, headers: [['cache-control', lacking[1]]], body: Buffer.alloc(0) };
    const coding = ['br', 'gzip'].find((one) => headers['accept-encoding']?.includes(one));
    const body = (coding === 'br' ? brotliCompressSync : coding ? gzipSync : Buffer.from)(FILES[path] ?? '');
    const coded: Field[] = coding ? [['content-encoding', coding]] : [];
    const fields: Field[] = [['cache-control', 'max-age=3600'], ['vary', 'Accept-Encoding'], ...coded];
    return { status: 200, headers: [...fields, ...fieldsFor(headers)], body };
  };
}

const announceIn = (ms: number, scheme = 'http', path = '/film.m3u8') => {
  const params = { url: `${scheme}://${STALE_HOST}${path}`, at: cluster.pop(NEAR).demandNow + ms };
  return cluster.finish(announce.call(params, services[NEAR]!, CALL));
};
const listed = async () =>
  (await cluster.finish(announceList.call({}, services[FAR]!, CALL))).announcements[0];

const get = (pop: number, path: string, headers: string[]) =>
  cluster.finish(cluster.pop(pop).request({ host: STALE_HOST, path, address: addressIn(pop, 1), headers }));

/** Returns how many requests of a browser and of ffmpeg at each PoP are no hits. */
async function misses(scheme: string, origin?: string): Promise<number> {
  const browser = ['accept-encoding', `gzip, deflate${scheme === 'https' ? ', br, zstd' : ''}`];
  const viewers = [[...browser, 'accept-language', 'de', ...(origin ? ['origin', origin] : [])], []];
  let count = 0;
  for (const pop of POPS)
    for (const path of Object.keys(FILES))
      for (const headers of viewers) {
        const response = await get(pop, path, [...headers, 'x-forwarded-proto', scheme, 'user-agent', 'a']);
        count += Number(response?.status !== 200 || !response.headers.get('cache-status')?.includes('; hit'));
      }
  return count;
}

describe('A film that is ready', () => {
  it.each([
    ['bucket', CORS, 'https'],
    ['bucket', { cors: { origins: ['*'] } }, 'http'],
    ['varying', CORS, 'https'],
    ['open', {}, 'http'],
    ['constant', {}, 'https'],
  ] as const)(
    'has hits for a player on another host, from the origin "%s" with %j over %s',
    async (origin, keys, scheme) => {
      await start(keys, ORIGINS[origin]);
      expect((await announceIn(MINUTE_MS, scheme)).warnings).toEqual([]);
      await cluster.wait(20_000);
      expect(await listed()).toMatchObject({ readyAt: 3, obstacle: null, warning: null });
      expect(await misses(scheme, PLAYER)).toBe(0);
      const other = await get(FAR, '/0.ts', ['origin', 'https://other.test', 'x-forwarded-proto', scheme]);
      if (origin !== 'constant') expect(other?.headers.get('access-control-allow-origin')).not.toBe(PLAYER);
    },
  );

  it('names `cors` if only players on its own host get hits', async () => {
    await start({}, ORIGINS.bucket);
    const warning = expect.stringMatching(/players on another host will miss.*`cors`/);
    expect((await announceIn(MINUTE_MS)).warnings).toEqual([warning]);
    await cluster.wait(20_000);
    expect(await listed()).toMatchObject({ readyAt: 3, obstacle: null, warning });
    expect([await misses('http'), await misses('http', PLAYER)]).toEqual([0, 9]);
  });

  it('has hits with both announced schemes, whatever a client has stored before', async () => {
    await start({}, () => []);
    await get(FAR, '/film.m3u8', ['origin', PLAYER]);
    for (const scheme of ['https', 'http']) await announceIn(MINUTE_MS, scheme);
    await cluster.wait(25_000);
    expect(await listed()).toMatchObject({ readyAt: 3 });
    expect([await misses('https'), await misses('http')]).toEqual([0, 0]);
  });

  it('also has hits with the scheme of most clients, if another was announced', async () => {
    await start({}, () => []);
    for (const pop of POPS) await get(pop, '/other', ['x-forwarded-proto', 'https']);
    await announceIn(MINUTE_MS, 'http');
    await cluster.wait(25_000);
    expect(await listed()).toMatchObject({ readyAt: 3 });
    expect([await misses('https'), await misses('http')]).toEqual([0, 0]);
  });

  it('may vary by a field that a rule fixes', async () => {
    await start({ requestHeaders: { 'user-agent': 'all' } }, () => [['vary', 'User-Agent']]);
    await announceIn(MINUTE_MS);
    await cluster.wait(25_000);
    expect([(await listed())?.readyAt, await misses('http')]).toEqual([3, 0]);
  });
});

it('has all slices of a large file for the announced scheme, although clients have stored the other one', async () => {
  await start({}, () => []);
  cluster.origin.handler = undefined;
  const path = `/game~${10 << 20}.zip`;
  await get(FAR, path, []);
  await get(NEIGHBOR, path, ['range', 'bytes=0-9']);
  await announceIn(MINUTE_MS, 'https', path);
  await cluster.wait(40_000);
  expect(await listed()).toMatchObject({ readyAt: 3 });
  for (const pop of POPS)
    expect((await get(pop, path, ['x-forwarded-proto', 'https']))?.headers.get('cache-status')).toContain(
      '; hit',
    );
});

describe('A film that is not ready', () => {
  it.each([
    ['Origin', { cors: { origins: ['*'] } }, '`cors` must list'],
    ['Accept-Language', {}, 'varies by accept-language'],
  ])('says that it varies by %s', async (name, keys, why) => {
    await start(keys, () => [['vary', name]]);
    await announceIn(MINUTE_MS);
    await cluster.wait(20_000);
    expect(await listed()).toMatchObject({ readyAt: 0, obstacle: expect.stringContaining(why) });
    expect(await misses('http', PLAYER)).toBeGreaterThan(0);
  });

  it.each([
    ['/film.m3u8', 'no-store', {}],
    ['/film.m3u8', 'max-age=3600', {}],
    ['/film.m3u8', '', { preset: 'vod' }],
    ['/0.ts', 'no-store', {}],
  ])(
    'names the 404 of %s with "%s", and is ready a minute after it has appeared',
    async (path, cacheControl, keys) => {
      await start(keys, ORIGINS.open);
      lacking = [path, cacheControl];
      await get(FAR, path, []);
      await announceIn(8 * MINUTE_MS);
      await cluster.wait(4 * MINUTE_MS);
      expect(await listed()).toMatchObject({
        readyAt: 0,
        obstacle: expect.stringContaining('responds with 404'),
      });
      await get(NEIGHBOR, path, []);
      lacking = undefined;
      await cluster.wait(MINUTE_MS);
      expect([(await listed())?.readyAt, await misses('http', PLAYER)]).toEqual([3, 0]);
    },
  );

  it('is a problem from two minutes before its start, until it is ready', async () => {
    await start({}, ORIGINS.open);
    lacking = ['/film.m3u8', 'no-store'];
    const late = async (afterMs: number) => {
      await cluster.wait(afterMs);
      const result = await cluster.finish(status.call({}, services[FAR]!, CALL));
      const problem = result.problems.find(({ code }) => code === 'ANNOUNCEMENT_LATE');
      if (problem) expect(hasProblems(result)).toBe(true);
      return problem?.what;
    };
    await announceIn(3 * MINUTE_MS);
    expect(await late(50_000)).toBeUndefined();
    expect(await late(25_000)).toMatch(/is not ready, because the origin responds with 404$/);
    lacking = undefined;
    expect(await late(MINUTE_MS)).toBeUndefined();
  });
});
