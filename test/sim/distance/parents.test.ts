import { afterEach, beforeAll, describe, expect, it, vi } from 'vitest';
import { readSite } from '../../../node/cluster/site-toml.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import { SLICE_BYTES, sliceKey } from '../../../protocol/core/slices.ts';
import { addressIn, STALE_HOST } from '../cluster/operator.ts';
import { DistantCluster, FAR, FOLDER_HOST, NEAR, NEIGHBOR, OCEAN_MS, ORIGIN_MS } from './world.ts';

const SIZE = 100_000;
const FOLDERS = readSite({
  id: 'a',
  hosts: ['h'],
  folders: [{ path: '/b/', origin: `http://${FOLDER_HOST}/b/` }],
}).folders!;

let cluster: DistantCluster;
afterEach(() => cluster.stop());
// Virtual time would not wait for a parser that is being loaded.
beforeAll(() => import('../../../node/http/formats/hls.ts'));

/** Lets the distant PoPs learn that files like these are slow, and that another PoP is beside the origin. */
async function start(site: Partial<Site> = {}, audit = 0): Promise<void> {
  cluster = await DistantCluster.start(site, 'off', { audit });
  cluster.origin.startsSlowly = true;
  await cluster.warm('a', SIZE);
  await cluster.get(`/a/third~${SIZE}`, FAR);
}

const requestFor = (path: string) => ({ host: STALE_HOST, path, address: addressIn(NEAR, 1), headers: [] });

describe('A parent', () => {
  it('spares a distant PoP the slow start, and its neighbor trusts the result', async () => {
    await start();
    cluster.headers = ['user-agent', 'curl/8'];
    const [response] = await cluster.get(`/a/new~${SIZE}`, FAR);
    expect(response).toMatchObject({ source: 'origin', isWhole: true });
    expect(response?.ms).toBeLessThan(ORIGIN_MS[FAR]! + OCEAN_MS);
    expect(cluster.origin).toMatchObject({ requests: 1, last: { pop: NEAR } });
    expect(cluster.origin.last?.headers).toContainEqual(['user-agent', 'curl/8']);
    expect(cluster.calls.get('shield')).toBe(1);
    expect(await cluster.get(`/a/new~${SIZE}`, NEIGHBOR)).toMatchObject([{ source: 'peer', isWhole: true }]);
  });

  it('tells its child how long the origin has taken, which would otherwise look like its own time', async () => {
    await start();
    const { responses } = cluster.running(FAR).edge;
    const before = responses.total();
    cluster.origin.faultOf = () => ({ delayMs: 2_000 });
    await cluster.get('/a/late~100', FAR);
    expect(cluster.origin).toMatchObject({ requests: 1, last: { pop: NEAR } });
    const { origin, peer } = responses.total();
    expect(origin - before.origin).toBeGreaterThanOrEqual(2_000);
    expect(peer - before.peer).toBeGreaterThanOrEqual(OCEAN_MS);
    expect(peer - before.peer).toBeLessThan(2 * OCEAN_MS);
  });

  it.each([3_000_000, 24_000_000])('streams a body of %i bytes, which nobody has expected', async (size) => {
    await start();
    expect(await cluster.get(`/a/large~${size}`, FAR)).toMatchObject([{ isWhole: true }]);
    expect(cluster.origin).toMatchObject({ requests: 1, bytes: size, last: { pop: NEAR } });
  });

  it.each([SIZE, 2_000_000])('returns a personal response of %i bytes with one request', async (size) => {
    await start();
    cluster.origin.state = 'personal';
    const pulled = () => cluster.pop(FAR).metrics.sum('pulled_bytes_total');
    const before = pulled();
    expect(await cluster.get(`/a/once~${size}`, FAR)).toMatchObject([{ isWhole: true, cookie: 'id=1' }]);
    expect(cluster.origin).toMatchObject({ requests: 1, last: { pop: NEAR } });
    expect(pulled() - before).toBe(size);
  });

  it.each([
    ['a marker', {}, [FAR, NEAR]],
    ['a rule', { rules: [{ name: 'all', stripCookies: true }] }, [NEAR]],
  ])('carries a request once %s has removed its cookies', async (_, site, senders) => {
    await start(site);
    cluster.headers = ['cookie', 'theme=1'];
    for (const pop of senders) {
      await cluster.get(`/a/new~${SIZE}`, FAR);
      expect(cluster.origin).toMatchObject({ requests: 1, last: { pop } });
    }
    expect(await cluster.get(`/a/new~${SIZE}`, NEIGHBOR)).toMatchObject([{ source: 'peer', isWhole: true }]);
  });

  it('leaves no replica with a lifetime of zero, which no audit could check', async () => {
    await start({ rules: [{ name: 'all', lifetime: '0s' }] });
    cluster.origin.cacheControl = 'no-cache';
    const seen = [];
    for (let request = 0; request < 3; request++) {
      await cluster.get(`/a/unaudited~${SIZE}`, FAR);
      seen.push([cluster.origin.last?.pop, new Map(cluster.origin.last?.headers).has('if-none-match')]);
    }
    expect(seen).toEqual([
      [NEAR, false],
      [FAR, false],
      [FAR, true],
    ]);
  });

  it.each([
    ['another origin', {}, 'max-age=60', ['origin', 'https://other.example']],
    ['guests', { rules: [{ name: 'pages', lifetime: '10m' }] }, 'public', []],
  ])(
    "is audited without repeating the client's request, for a response to %s",
    async (_, site, control, headers) => {
      await start(site, 1);
      cluster.origin.cacheControl = control;
      cluster.headers = headers;
      await cluster.get(`/a/audited~${SIZE}`, FAR);
      expect([cluster.calls.get('shield'), cluster.origin.requests]).toEqual([1, 2]);
      expect(cluster.origin.last?.headers).toContainEqual(['user-agent', 'Presage']);
    },
  );

  it.each([
    ['parent', NEAR],
    ['neighbor', NEIGHBOR],
  ])('leaves a reload to the origin, although the %s stores the file', async (_, holder) => {
    await start();
    await cluster.get(`/a/new~${SIZE}`, holder);
    await cluster.wait(2_000);
    cluster.headers = ['cache-control', 'no-cache'];
    expect(await cluster.get(`/a/new~${SIZE}`, FAR)).toMatchObject([{ isWhole: true }]);
    expect(cluster.origin.requests).toBe(1);
  });

  it('waits for a slow origin, without a second request', async () => {
    await start();
    cluster.origin.state = 'slow';
    expect(await cluster.get(`/a/slow~${SIZE}`, FAR)).toMatchObject([{ isWhole: true }]);
    expect(cluster.origin).toMatchObject({ requests: 1, last: { pop: NEAR } });
  });

  it('streams the slices of a copy whose pulls have timed out, instead of leaving them to the origin', async () => {
    await start();
    const path = '/films/1~12000000.mp4';
    await cluster.get(path, NEAR);
    cluster.origin.requests = 0;
    const { edge, sites, puller } = cluster.running(FAR);
    const site = sites.ofHost(STALE_HOST)!;
    const key = `${STALE_HOST}${path}` as ResourceKey;
    const options = { source: 'plan', pace: async () => undefined, isAnnounced: true } as const;
    const name = { key, key16: key16Of(key, site.secret) };
    await cluster.finish(edge.replication.copy(site, name, options));
    vi.spyOn(puller, 'pull').mockResolvedValue(undefined);
    await cluster.finish(edge.replication.copy(site, name, { ...options, bytes: 12_000_000 }));
    expect(cluster.origin.requests).toBe(0);
    expect(await cluster.get(path, FAR)).toMatchObject([{ isWhole: true }]);
    expect([cluster.origin.requests, cluster.calls.get('shield')]).toEqual([0, undefined]);
  });

  it('sends each slice once if a burst is reported during a download', async () => {
    cluster = await DistantCluster.start({ shield: 'home' }, 'on');
    await cluster.warm('a');
    const size = 48_000_000;
    const path = `/films/1~${size}.mp4`;
    const { actors, sites } = cluster.running(FAR);
    const file = {
      key: `${STALE_HOST}${path}` as ResourceKey,
      size,
      validator: '"1"',
      coding: 'identity',
      variant: '',
    };
    await cluster.get(path, NEAR);
    const { metrics } = cluster.pop(FAR);
    const key16 = key16Of(sliceKey({ file, index: 44 }), sites.ofHost(STALE_HOST)!.secret);
    const burst = { key16, size: SLICE_BYTES, reporter: cluster.running(NEAR).peers.self, requests: 100 };
    cluster.after(10, () => actors.replicator.tell({ type: 'burst', burst }));
    expect(await cluster.get(path, FAR)).toMatchObject([{ isWhole: true }]);
    expect(metrics.sum('mirror_outcomes_total', 'left-to-client')).toBe(1);
    expect(cluster.calls.get('replica')).toBeUndefined();
  });

  it('that has died costs one client some time', async () => {
    await start();
    cluster.crash(NEAR);
    expect(await cluster.get(`/a/first~${SIZE}`, FAR)).toMatchObject([{ isWhole: true }]);
    expect(await cluster.get(`/a/second~${SIZE}`, FAR)).toMatchObject([{ isWhole: true }]);
    expect([cluster.origin.last?.pop, cluster.calls.get('shield')]).toEqual([FAR, undefined]);
  });

  it('that dies is replaced by the same PoP for all, which requests only the rest', async () => {
    await start();
    cluster.crash(NEAR, 700);
    expect(await cluster.get('/films/1~24000000.mp4', FAR, NEIGHBOR)).toMatchObject([
      { isWhole: true },
      { isWhole: true },
    ]);
    expect(new Map(cluster.origin.last?.headers).get('range')).toMatch(/^bytes=\d/);
    await cluster.get('/films/2~3000000.mp4', FAR, NEIGHBOR);
    expect(cluster.origin.requests).toBe(1);
  });

  it('that stops finishes its responses first', async () => {
    await start();
    cluster.origin.state = 'slow';
    const { edge } = cluster.running(NEAR);
    edge.core.context.deps.clock.after(
      500,
      () => void edge.close(30_000).then(() => cluster.crash(NEAR, 500)),
    );
    expect(await cluster.get(`/a/once~${SIZE}`, FAR)).toMatchObject([{ isWhole: true }]);
    expect(cluster.origin).toMatchObject({ requests: 1, last: { pop: NEAR } });
  });

  it('that has not heard of a purge yet cannot bring the old file back', async () => {
    await start();
    await cluster.get('/films/1~3000000.mp4', NEAR);
    cluster.origin.version = 2;
    // The purge takes a second, and the request overtakes it.
    for (const pop of [FAR, NEIGHBOR]) cluster.network.links.slow(pop, NEAR, 1_000);
    await cluster.pass(50, cluster.issuePurge(FAR, 5_000));
    cluster.network.links.slow(FAR, NEAR, OCEAN_MS / 2);
    expect(await cluster.get('/films/1~3000000.mp4', FAR)).toMatchObject([{ isWhole: true }]);
    expect([cluster.calls.get('shield'), cluster.origin.last?.pop]).toEqual([1, FAR]);
  });

  it('does not extend the lifetime of what it has stored', async () => {
    await start();
    cluster.origin.cacheControl = 'max-age=10';
    await cluster.get('/films/1~3000000.mp4', NEAR);
    await cluster.wait(6_000);
    expect(await cluster.get('/films/1~3000000.mp4', FAR)).toMatchObject([{ source: 'peer' }]);
    expect(cluster.calls.get('shield')).toBe(1);
    await cluster.wait(2_000);
    await cluster.get('/films/1~3000000.mp4', FAR);
    expect(cluster.origin.requests).toBe(1);
  });

  it('stores nothing for a stripped request that the origin refuses', async () => {
    await start({ rules: [{ name: 'all', stripCookies: true }] });
    cluster.origin.admits = (headers) => headers.has('cookie');
    cluster.headers = ['cookie', 'session=1'];
    const stored = () => cluster.running(NEAR).store.replicas.usage().replicas;
    const before = stored();
    expect(await cluster.get('/films/1~3000000.mp4', FAR)).toMatchObject([{ isWhole: true }]);
    expect([cluster.calls.get('shield'), cluster.origin.requests, stored()]).toEqual([1, 2, before]);
  });

  it('stands by while a PoP tests its own way to the origin, every ten seconds', async () => {
    await start();
    cluster.origin.cutOff = [FAR];
    // These requests cannot use a parent, so the PoP notices its loss.
    cluster.headers = ['cookie', 'id=1'];
    for (const file of ['one', 'two']) await cluster.get(`/a/${file}~100`, FAR);
    cluster.headers = [];
    await cluster.wait(10_000);
    for (const requests of [2, 1]) {
      expect(await cluster.get(`/a/${requests}~100`, FAR)).toMatchObject([{ isWhole: true }]);
      expect(cluster.origin).toMatchObject({ requests, last: { pop: NEAR } });
    }
  });

  it('serves all builds of one network at a PoP that cannot reach the origin', async () => {
    await start();
    cluster.origin.cutOff = [FAR];
    cluster.headers = ['cookie', 'id=1'];
    for (const file of ['one', 'two']) await cluster.get(`/a/${file}~100`, FAR);
    cluster.origin.faultOf = () => ({ delayMs: 2_000 });
    const builds = Array.from({ length: 140 }, (_, n) =>
      cluster.pop(FAR).request({ ...requestFor(`/a/${n}.js~100`), address: addressIn(FAR, 1) }),
    );
    const responses = await cluster.finish(Promise.all(builds));
    expect(responses.filter((response) => response?.status !== 200)).toHaveLength(0);
  });

  it('streams a segment that it has already, because a pull by hash would start cold', async () => {
    cluster = await DistantCluster.start({ prefetch: true }, 'on');
    await cluster.warm('a', SIZE);
    const segment = '/live/1~1500000.ts';
    const body = `#EXTM3U\n#EXT-X-TARGETDURATION:2\n#EXTINF:2,\n${segment}\n#EXT-X-ENDLIST\n`;
    cluster.origin.pages.set('/live/a~1.m3u8', { type: 'application/vnd.apple.mpegurl', body });
    await cluster.get(segment, NEAR);
    await cluster.get('/live/a~1.m3u8', FAR);
    await cluster.wait(3_000);
    expect(cluster.pop(FAR).metrics.sum('pulled_bytes_total', 'plan')).toBe(1_500_000);
    expect(cluster.calls.get('chunk')).toBeUndefined();
  });

  it('prefetches for its own client, whose request has joined that of a child', async () => {
    cluster = await DistantCluster.start({ prefetch: true, shield: 'home' }, 'on');
    await cluster.warm('a');
    const body = '#EXTM3U\n#EXT-X-TARGETDURATION:2\n#EXTINF:2,\n/live/1~1000.ts\n#EXT-X-ENDLIST\n';
    cluster.origin.pages.set('/live/a~1.m3u8', { type: 'application/vnd.apple.mpegurl', body });
    const prefetched = vi.spyOn(cluster.running(NEAR).actors.replicator, 'tell');
    cluster.after(OCEAN_MS / 2 + 10, () => void cluster.pop(NEAR).request(requestFor('/live/a~1.m3u8')));
    await cluster.get('/live/a~1.m3u8', FAR);
    expect(prefetched).toHaveBeenCalledWith(expect.objectContaining({ type: 'parts' }));
  });

  it('collapses the blocking requests of all PoPs for a playlist', async () => {
    await start({ rules: [{ name: 'playlists', path: ['*.m3u8'], lifetime: '1s' }] });
    cluster.origin.state = 'slow';
    await cluster.get('/live/a~500.m3u8?_HLS_msn=7&_HLS_part=2', NEAR, NEAR, FAR, FAR, NEIGHBOR, NEIGHBOR);
    expect(cluster.origin.requests).toBe(1);
  });

  it.each([NEAR, FAR])('serves the clients of all PoPs while PoP %i cannot reach the origin', async (pop) => {
    await start();
    cluster.origin.cutOff = [pop];
    for (const client of [FAR, NEIGHBOR, NEAR])
      for (const path of [`/a/${client}~100`, `/films/${client}~500000.mp4`])
        expect(await cluster.get(path, client)).toMatchObject([{ isWhole: true }]);
  });

  it('serves a folder whose origin one PoP cannot reach, while that of the site works', async () => {
    await start({ folders: FOLDERS });
    cluster.origin.refusedAtFolder = [NEAR];
    for (let file = 0; file < 20; file++)
      for (const path of [`/a/${file}~100`, `/b/${file}~100`])
        expect(await cluster.get(path, NEAR), path).toMatchObject([{ isWhole: true }]);
  });

  it.each([
    ['a request with a cookie', {}, ['cookie', 'id=1']],
    ['a request with an unknown header', {}, ['x-api-key', 'secret']],
    ['a site that verifies', { verify: 'origin' as const }, []],
    ['a site whose shield is off', { shield: 'off' as const }, []],
  ])('never sees %s', async (_, site, headers) => {
    await start(site);
    cluster.headers = headers;
    expect(await cluster.get(`/a/own~${SIZE}`, FAR)).toMatchObject([{ isWhole: true }]);
    expect([cluster.origin.last?.pop, cluster.calls.get('shield')]).toEqual([FAR, undefined]);
  });
});

describe('An expired response from the second of its last change', () => {
  const path = `/a/live~${SIZE}`;
  const MODIFIED = 'Sun, 01 Jan 2023 00:00:00 GMT';

  async function expire(...pops: number[]): Promise<void> {
    cluster.origin.cacheControl = 'max-age=5';
    cluster.origin.fields = ['date', 'last-modified'].map((name) => [name, MODIFIED]);
    await cluster.get(path, ...pops);
    cluster.origin.fields = [['last-modified', MODIFIED]];
    await cluster.wait(6_000);
  }

  it('leaves the origin once more for all PoPs', async () => {
    await start({ shield: 'home' });
    await expire(NEAR, FAR, NEIGHBOR);
    for (const response of await cluster.get(path, NEAR, FAR, NEIGHBOR)) expect(response.isWhole).toBe(true);
    expect(cluster.origin.bytes).toBe(SIZE);
  });

  it('is not replaced by an earlier version whose lifetime at the parent is longer', async () => {
    await start({ shield: 'home' });
    await cluster.get(path, FAR);
    await cluster.wait(2_000);
    cluster.origin.version = 2;
    cluster.headers = ['cache-control', 'no-cache'];
    await expire(FAR);
    cluster.headers = [];
    expect(await cluster.get(path, FAR)).toMatchObject([{ isWhole: true }]);
    expect(cluster.calls.get('shield')).toBe(1);
  });
});
