import { afterEach, expect, it, vi } from 'vitest';
import { ReplicationLog } from '../../../node/admin/monitor/replication-log.ts';
import { announce, announceList } from '../../../node/admin/rpc/methods/announce.ts';
import { explain } from '../../../node/admin/rpc/methods/explain.ts';
import { preloadCancel, preloadStart } from '../../../node/admin/rpc/methods/preload.ts';
import { status } from '../../../node/admin/rpc/methods/status.ts';
import { isExpired } from '../../../node/admin/rpc/results/placements.ts';
import { hasProblems } from '../../../node/admin/rpc/results/status.ts';
import type { PresageError } from '../../../protocol/core/errors.ts';
import { addressIn, STALE_HOST } from '../cluster/operator.ts';
import { CALL, openServices } from '../world/services.ts';
import { DistantCluster, FAR, NEAR, NEIGHBOR, type Options } from './world.ts';

const MINUTE_MS = 60_000;
const POPS = [NEAR, FAR, NEIGHBOR];
const FILM = `http://${STALE_HOST}/film.m3u8`;
const START = ['/film.m3u8', '/low.m3u8', '/high.m3u8', '/low-0~900.ts', '/high-0~900.ts', '/high-2~900.ts'];

let cluster: DistantCluster;
let services: Awaited<ReturnType<typeof openServices>>[];
afterEach(() => {
  vi.restoreAllMocks();
  return cluster.stop();
});

async function start(
  lifetimeS: number,
  ownRequests: 'on' | 'off' = 'on',
  end = '#EXT-X-ENDLIST',
  options: Options = {},
) {
  cluster = await DistantCluster.start({ prefetch: false }, ownRequests, options);
  services = await cluster.finish(
    Promise.all(POPS.map((pop) => openServices(cluster.pop(pop), () => undefined))),
  );
  cluster.origin.cacheControl = `max-age=${lifetimeS}`;
  const put = (path: string, lines: string[]) =>
    cluster.origin.pages.set(path, { type: 'audio/mpegurl', body: ['#EXTM3U', ...lines].join('\n') });
  put('/film.m3u8', [
    '#EXT-X-STREAM-INF:BANDWIDTH=1',
    'low.m3u8',
    '#EXT-X-STREAM-INF:BANDWIDTH=2',
    'high.m3u8',
  ]);
  for (const name of ['low', 'high'])
    put(`/${name}.m3u8`, [...Array.from({ length: 6 }, (_, index) => `${name}-${index}~900.ts`), end]);
  return services[NEAR]!;
}

/** Returns the requests of a first viewer at each PoP that are no hits. */
async function misses(): Promise<string[]> {
  const asked = POPS.flatMap((pop) =>
    START.map(async (path) => {
      const response = await cluster
        .pop(pop)
        .request({ host: STALE_HOST, path, address: addressIn(pop, 1), headers: [] });
      return `${path} ${response?.status} ${response?.headers.get('cache-status')}`;
    }),
  );
  return (await cluster.finish(Promise.all(asked))).filter((line) => !/ 200 .*; hit.*ttl=\d/.test(line));
}

const announceIn = (ms: number, check = true) =>
  cluster.finish(
    announce.call({ url: FILM, at: cluster.pop(NEAR).demandNow + ms, check }, services[NEAR]!, CALL),
  );
const explained = (pop: number, resource = FILM) =>
  cluster.finish(explain.call({ resource }, services[pop]!, CALL));
const upcoming = async () =>
  (await cluster.finish(services[FAR]!.monitor.overview())).upcoming.map(
    ({ what, detail }) => `${what}. ${detail}`,
  );

it('says when replication begins, and has playlists of a minute fresh at the start', async () => {
  await start(60);
  expect(await announceIn(11 * MINUTE_MS)).toMatchObject({
    files: 9,
    warnings: [expect.stringContaining('`cors`')],
  });
  await cluster.wait(6_000);
  expect((await explained(FAR)).answer).toMatch(
    /^It is not here: it is announced for .* replication begins at /,
  );
  expect((await explained(NEAR, `${STALE_HOST}/low-1~900.ts`)).answer).toContain('belongs to the start of');
  expect(await upcoming()).toEqual([expect.stringContaining('Replication begins 10 min before.')]);
  await cluster.wait(11 * MINUTE_MS - 10_000);
  expect(await upcoming()).toEqual([expect.stringContaining('Ready at 3 of 3 PoPs.')]);
  const { summary } = await cluster.finish(services[FAR]!.monitor.gain({ days: 1, limit: 1 }));
  expect(summary).toMatch(/^\d files are ready for 330 expected requests each\./);
  expect(await misses()).toEqual([]);
});

it.each([
  [1, 'on'],
  [5, 'off'],
] as const)(
  'keeps a lifetime of %i s fresh around the start, with own requests %s',
  async (lifetimeS, own) => {
    await start(lifetimeS, own);
    await announceIn(30_000, false);
    await cluster.wait(30_000);
    expect(await misses()).toEqual([]);
  },
);

it('is not ready while a segment is missing, and calls an expired replica so', async () => {
  const near = await start(60);
  cluster.origin.pages.set('/high.m3u8', { type: 'audio/mpegurl', body: '#EXTM3U\ngone\n#EXT-X-ENDLIST' });
  await announceIn(-9 * MINUTE_MS, false);
  cluster.origin.admits = () => cluster.origin.requests <= 3;
  await cluster.wait(20_000);
  const [listed] = (await cluster.finish(announceList.call({}, near, CALL))).announcements;
  expect(listed).toMatchObject({ readyAt: 0 });
  await cluster.wait(3 * MINUTE_MS);
  const { key16, answer, steps } = await explained(NEAR);
  expect([answer, steps.at(-1)?.verdict]).toEqual([
    expect.stringContaining('has expired'),
    expect.stringMatching(/^expired/),
  ]);
  expect(JSON.stringify(steps)).toContain('the origin has taken 50 ms to begin a response');
  const placements = await cluster.finish(near.monitor.placements([key16 as never]));
  expect([...placements.values()].flat().map(isExpired)).toEqual([true, true, true]);
});

it('has the start of a preloaded film fresh at the deadline, however short its lifetime', async () => {
  const near = await start(2);
  const at = Math.floor(near.clock.now()) + 30_000;
  expect(
    await cluster.finish(preloadStart.call({ index: FILM, segments: true, at }, near, CALL)),
  ).toMatchObject({ files: 15 });
  await cluster.wait(25_000);
  expect(await upcoming()).toEqual([
    expect.stringMatching(/is due\. 15 files.* Confirmed at 3 of 3 PoPs\.$/),
  ]);
  expect(await misses()).toEqual([]);
});

it('refuses to preload a live stream, and announces only its playlists', async () => {
  const near = await start(60, 'on', '');
  await expect(
    cluster.finish(preloadStart.call({ index: FILM, segments: true }, near, CALL)),
  ).rejects.toThrow('is live');
  expect(await announceIn(MINUTE_MS)).toMatchObject({ files: 3 });
});

it.each([
  [404, 'has failed'],
  [503, 'is late'],
])('reports a preload whose file gets %i, until it is cancelled', async (failure, verb) => {
  const near = await start(3_600);
  const isWell = async () => !hasProblems(await cluster.finish(status.call({}, near, CALL)));
  cluster.origin.faultOf = () => ({ status: failure });
  const params = { files: [{ url: FILM }], at: Math.floor(near.clock.now()) + 10_000 };
  const { id } = await cluster.finish(preloadStart.call(params, near, CALL));
  await cluster.wait(25_000);
  expect(near.problems(undefined as never)).toContainEqual(
    expect.objectContaining({ code: 'PRELOAD_FAILED', subject: id }),
  );
  expect(await isWell()).toBe(false);
  expect(await upcoming()).toEqual([expect.stringMatching(`${verb}.* Confirmed at 0 of 3 PoPs`)]);
  await cluster.finish(preloadCancel.call({ id }, near, CALL));
  expect(near.problems(undefined as never).map(({ code }) => code)).not.toContain('PRELOAD_FAILED');
  expect(await upcoming()).toEqual([]);
});

const ended = (...lines: string[]) => ['#EXTM3U', ...lines, '#EXT-X-ENDLIST'].join('\n');
const putPlaylist = (path: string, body: string) =>
  cluster.origin.pages.set(path, { type: 'audio/mpegurl', body });
const listed = async () =>
  (await cluster.finish(announceList.call({}, services[NEAR]!, CALL))).announcements[0];

it.each([
  [
    'more than 256 playlists',
    ended(...Array.from({ length: 300 }, (_, index) => `#EXT-X-STREAM-INF:\n${index}.m3u8`)),
  ],
  ['no HLS playlist', '<html>Log in</html>'],
  ['a token', ended('#EXT-X-MAP:URI="init~900.mp4"', '1.ts?token=a', '2.ts?token=b')],
  ['no segment', ended('https://elsewhere.test/1.ts')],
  [
    'no duration',
    '<MPD><Period><SegmentTemplate duration="2" initialization="i~900" media="$Number$"/><Representation/></Period></MPD>',
  ],
])('says why a film without media is not ready, and does not preload it: %s', async (why, body) => {
  const near = await start(3_600);
  putPlaylist('/film.m3u8', body);
  const { warnings } = await announceIn(MINUTE_MS);
  await cluster.wait(12_000);
  expect(await listed()).toMatchObject({ readyAt: 0, obstacle: expect.stringContaining(why) });
  expect(warnings.join()).toContain(why);
  expect(await upcoming()).toEqual([expect.stringMatching(`Ready at 0 of 3 PoPs.*${why}`)]);
  await expect(
    cluster.finish(preloadStart.call({ index: FILM, segments: true }, near, CALL)),
  ).rejects.toThrow(why);
});

it('is not ready while one rendition has tokens, but replicates the others', async () => {
  await start(3_600);
  putPlaylist('/high.m3u8', ended('1.ts?token=a'));
  await announceIn(MINUTE_MS, false);
  await cluster.wait(12_000);
  expect(await listed()).toMatchObject({ readyAt: 0, obstacle: expect.stringContaining('a token') });
  expect((await misses()).filter((line) => line.startsWith('/low'))).toEqual([]);
});

it('renews no more of a huge range than the replicator allows', async () => {
  await start(3_600, 'on', '', { location: { pops: [], budget: 16 << 20 } });
  cluster.origin.fields = [['content-type', 'video/mp4']];
  putPlaylist('/film.m3u8', ended('#EXT-X-BYTERANGE:999999999@0', `all~${12 << 20}.mp4`));
  await announceIn(MINUTE_MS, false);
  await cluster.wait(30_000);
  const { key16 } = await explained(FAR, `${STALE_HOST}/all~${12 << 20}.mp4`);
  const { replicas } = services[FAR]!.store;
  const stored = replicas.get(key16 as never).flatMap((head) => replicas.catalogue.storedSlices(head));
  // A replica may take a fifth of the storage.
  expect(stored.map(Number).join('')).toBe('111100000000');
});

it('renews nothing that is missing, but has the replicator complete a start of which a client took the head', async () => {
  await start(3_600);
  const path = `/all~${6 << 20}.mp4`;
  cluster.origin.fields = [['content-type', 'video/mp4']];
  putPlaylist('/film.m3u8', ended(`#EXT-X-BYTERANGE:${3 << 20}@0`, path));
  const request = { host: STALE_HOST, path, address: addressIn(FAR, 1), headers: ['range', 'bytes=0-9'] };
  await cluster.finish(cluster.pop(FAR).request(request));
  await announceIn(MINUTE_MS, false);
  await cluster.wait(30_000);
  expect(await listed()).toMatchObject({ readyAt: 3 });
});

it('renews less and less often while the origin fails, and is ready soon after it', async () => {
  await start(10);
  await announceIn(5 * MINUTE_MS, false);
  await cluster.wait(20_000);
  cluster.origin.state = 'down';
  await cluster.wait(100_000);
  const before = cluster.origin.requests;
  await cluster.wait(MINUTE_MS);
  // Each of 9 files has 2 kinds of client at 3 PoPs, and a PoP asks both its parent and the origin.
  expect(cluster.origin.requests - before).toBeLessThanOrEqual(9 * 2 * 3 * 2);
  cluster.origin.state = 'up';
  await cluster.wait(70_000);
  expect(await misses()).toEqual([]);
});

it('does not count a PoP that knows no films, and holds the playlist', async () => {
  const near = await start(3_600);
  await announceIn(MINUTE_MS, false);
  await cluster.wait(12_000);
  // This is how releases without films describe a stored playlist.
  const report = {
    state: 'held',
    detail: '',
    responses: 1,
    size: 99,
    copied: null,
    used: null,
    worth: null,
  } as const;
  vi.spyOn(ReplicationLog.prototype, 'describe').mockResolvedValueOnce(report).mockResolvedValueOnce(report);
  const { announcements } = await cluster.finish(announceList.call({}, near, CALL));
  expect(announcements).toMatchObject([
    { readyAt: 1, obstacle: expect.stringContaining('only the playlist') },
  ]);
  vi.spyOn(ReplicationLog.prototype, 'describe').mockResolvedValue(report);
  expect(await upcoming()).toEqual([expect.stringMatching(/Ready at 0 of 3 PoPs.*only the playlist/)]);
});

it('has gain count no lone master playlist as ready', async () => {
  const near = await start(3_600);
  putPlaylist('/film.m3u8', ended('#EXT-X-STREAM-INF:', 'low.m3u8?token=a'));
  await announceIn(MINUTE_MS, false);
  await cluster.wait(12_000);
  expect((await cluster.finish(near.monitor.gain({ days: 1, limit: 1 }))).summary).not.toContain('ready');
});

it('names --segments for any playlist, and still loads what it takes for a list', async () => {
  const near = await start(3_600);
  const printed = async (path: string, body: string) => {
    putPlaylist(path, body);
    const params = { index: `http://${STALE_HOST}${path}`, dryRun: true };
    return cluster.finish(
      preloadStart.call(params, near, CALL).then(
        (result) => preloadStart.print?.(result as never),
        (error: PresageError) => error.data.remedy,
      ),
    );
  };
  const segments = [1, 2].map((index) => `http://${STALE_HOST}/${index}~900.ts`);
  expect(await printed('/a.m3u8', ended(...segments))).toMatch(/^2 files.*--segments/s);
  expect(await printed('/bare', ended('1~900.ts'))).toMatch(/^1 file.*--segments/s);
  expect(await printed('/manifest', '<MPD></MPD>')).toMatch(/^1 file.*--segments/s);
  expect(await printed('/b.m3u8', ended('https://elsewhere.test/1.ts'))).toContain('--segments');
  expect(await printed('/c.m3u8', ended(...segments, 'a b.ts'))).toContain('--segments');
  expect(await printed('/list', segments.join('\n'))).not.toContain('--segments');
});

it('does not call a punctual preload late when a later renewal fails', async () => {
  const near = await start(120);
  const params = {
    files: [{ url: `http://${STALE_HOST}/a~900.zip` }],
    at: Math.floor(near.clock.now()) + 10_000,
  };
  await cluster.finish(preloadStart.call(params, near, CALL));
  await cluster.wait(20_000);
  cluster.origin.state = 'down';
  await cluster.wait(140_000);
  expect(near.releases.own()[0]?.report.examples).toMatchObject([{ reason: 'unavailable' }]);
  expect(near.problems(undefined as never).map(({ code }) => code)).not.toContain('PRELOAD_FAILED');
  expect(await upcoming()).toEqual([]);
});
