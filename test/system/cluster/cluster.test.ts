import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { startCluster, type TestCluster } from '../../e2e/cluster.ts';
import { type Daemon, http, scratch, until } from '../../e2e/daemon.ts';
import { bodyOf, startOrigin, type TestOrigin } from '../../e2e/origin.ts';

const HOST = 'files.example';

let origin: TestOrigin;
let cluster: TestCluster;
const cleanups: (() => void)[] = [];

beforeAll(async () => {
  origin = await startOrigin();
  // With "auto", a busy machine would make the PoPs look distant, and each would ask the origin.
  cluster = await startCluster(
    scratch((fn) => cleanups.push(fn)),
    3,
    { waitsForPeers: true, origin: origin.url, site: 'warm = false\nshield = "home"' },
  );
  await cluster.meshed();
});

afterAll(async () => {
  await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
  await origin.close();
  for (const cleanup of cleanups) cleanup();
});

const get = (pop: Daemon, path: string) => http({ url: `${pop.ready.http}${path}`, headers: { host: HOST } });
const serves = async (pop: Daemon, path: string, version: number) =>
  (await get(pop, path)).body.equals(bodyOf(path, version, origin.sizeOf(path)));

describe('A cluster of three PoPs', () => {
  it('sends one origin request for a resource that all PoPs serve', async () => {
    const path = '/shared/once';
    for (const pop of cluster.pops) expect(await serves(pop, path, 1)).toBe(true);
    expect(origin.asked.get(path)).toBe(1);
    for (const pop of cluster.pops)
      await until('it is stored', async () =>
        /; hit/.test((await get(pop, path)).headers['cache-status'] ?? ''),
      );
    expect(origin.asked.get(path)).toBe(1);
  });

  it('pulls a blob of several chunks', async () => {
    origin.sizeOf = (path) => (path.startsWith('/large/') ? 3_000_000 : 4_000);
    for (const pop of cluster.pops) expect(await serves(pop, '/large/a', 1)).toBe(true);
    expect(origin.asked.get('/large/a')).toBe(1);
  });

  it('applies a purge on all PoPs before the call returns', async () => {
    for (const [path, purge] of [
      ['/purged/url', { url: `http://${HOST}/purged/url` }],
      ['/bytag/x', { tag: 'dir-bytag' }],
      ['/prefix/y', { prefix: `http://${HOST}/prefix/` }],
    ] as const) {
      for (const pop of cluster.pops) expect(await serves(pop, path, 1)).toBe(true);
      origin.versions.set(path, 2);
      const [first] = cluster.pops;
      const result = await first!.rpc<{ complete: boolean; acknowledged: unknown[]; missing: unknown[] }>(
        'purge',
        {
          ...purge,
          wait: true,
          timeoutMs: 60_000,
        },
      );
      expect(result).toMatchObject({ complete: true, missing: [] });
      expect(result.acknowledged).toHaveLength(3);
      for (const pop of cluster.pops) expect(await serves(pop, path, 2), path).toBe(true);
    }
  });

  it('applies a write through one PoP there at once, and at the others soon', async () => {
    const [path, [holder, writer, other]] = ['/written/a', cluster.pops];
    for (const pop of [holder!, holder!]) expect(await serves(pop, path, 1)).toBe(true);
    origin.versions.set(path, 2);
    await http({ url: `${writer!.ready.http}${path}`, method: 'PUT', headers: { host: HOST }, body: 'new' });
    expect(await serves(writer!, path, 2)).toBe(true);
    for (const pop of [holder!, other!]) await until('it is new', () => serves(pop, path, 2));
  });

  const manyTags = Array.from({ length: 2500 }, (_, i) => `k${i}`).join(' ');
  it.each([
    ['a prefix with a bracket', '/a%5Bb/x', '', { prefix: `http://${HOST}/a[b/` }],
    ['a URL with a plain slash', '/%40s%2Fn', '', { url: `http://${HOST}/@s/n` }],
    [
      'a prefix in another spelling',
      '/caf%C3%A9/a%20b/x',
      '',
      { prefix: `http://${HOST}/x/../caf%c3%a9/a b/` },
    ],
    ['a URL as typed', '/th%C3%A9?d=50%', '', { url: `http://${HOST}/thé?d=50%` }],
    ['the last of 2,500 surrogate keys', '/tags/many', manyTags, { tag: 'k2499' }],
    ['a long surrogate key', '/tags/long', 'k'.repeat(2000), { tag: 'k'.repeat(2000) }],
    ['a surrogate key beyond ASCII', '/tags/utf8', 'news voilà', { tag: 'voilà' }],
    ['a surrogate key between commas', '/tags/commas', 'red, green,blue', { tag: 'green' }],
    ['a list of surrogate keys', '/tags/list', 'three', { tag: 'one,two three' }],
  ])('purges by %s', async (_what, path, tags, purge) => {
    origin.tags.set(path, tags);
    for (const pop of cluster.pops) expect(await serves(pop, path, 1)).toBe(true);
    if (tags) expect(origin.asked.get(path)).toBe(1);
    origin.versions.set(path, 2);
    await cluster.pops[0]!.rpc('purge', { ...purge, wait: true, timeoutMs: 60_000 });
    for (const pop of cluster.pops) expect(await serves(pop, path, 2)).toBe(true);
  });

  it('refuses purges that cannot match', async () => {
    for (const purge of [
      { tag: ' , ' },
      { tag: 'a\0' },
      { prefix: `${HOST}/%zz` },
      { url: `htp://${HOST}/` },
    ])
      await expect(cluster.pops[0]!.rpc('purge', purge)).rejects.toThrow();
  });

  it('counts a response that purges remove once, or says that the number is unknown', async () => {
    const pop = cluster.pops[0]!;
    await until('it is stored', async () =>
      /; hit; ttl/.test((await get(pop, '/counted')).headers['cache-status'] ?? ''),
    );
    const url = `http://${HOST}/counted`;
    const results = await Promise.all(
      [url, url].map((one) => pop.rpc<{ removed: number }>('purge', { url: one })),
    );
    expect(results.map(({ removed }) => removed).sort()).toEqual([0, 1]);
    expect(await pop.rpc('purge', { tag: 'dir-counted' })).toMatchObject({ kind: 'tag', removed: 0 });
  });

  it('spreads a new version that one PoP has fetched', async () => {
    const path = '/updated/z';
    const [first, second, third] = cluster.pops as [Daemon, Daemon, Daemon];
    for (const pop of cluster.pops) expect(await serves(pop, path, 1)).toBe(true);
    origin.versions.set(path, 2);
    // `no-cache` makes the first PoP revalidate.
    const insisting = await http({
      url: `${first.ready.http}${path}`,
      headers: { host: HOST, 'cache-control': 'no-cache' },
    });
    expect(insisting.body.equals(bodyOf(path, 2, 4_000))).toBe(true);
    for (const pop of [second, third]) await until('the new version is served', () => serves(pop, path, 2));
  });

  it('reports a killed PoP as missing from a purge, which it applies after a restart', async () => {
    const path = '/away/k';
    const victim = cluster.pops[2]!;
    for (const pop of cluster.pops) expect(await serves(pop, path, 1)).toBe(true);
    await victim.stop('SIGKILL');
    await until('the loss is noticed', async () => {
      const { peers } = await cluster.pops[0]!.rpc<{ peers: { connected: number } }>('status');
      return peers.connected === 1;
    });
    origin.versions.set(path, 2);
    const result = await cluster.pops[0]!.rpc<{ complete: boolean; missing: { name: string }[] }>('purge', {
      url: `http://${HOST}${path}`,
      wait: true,
      timeoutMs: 60_000,
    });
    expect(result.complete).toBe(false);
    expect(result.missing.map(({ name }) => name)).toEqual(['pop2']);
    const back = await cluster.restart(2);
    await cluster.meshed();
    await until(
      'purges are reconciled',
      async () => (await back.rpc<{ lacks: string[] }>('status')).lacks.length === 0,
    );
    expect(await serves(back, path, 2)).toBe(true);
  });

  it('mirrors an announced resource to its region before the first request', async () => {
    const path = '/premiere';
    const announcement = {
      url: `http://${HOST}${path}`,
      at: Date.now() + 60_000,
      region: 'r1',
      check: false,
    };
    expect(await cluster.pops[0]!.rpc('announce', announcement)).toMatchObject({ stored: true });
    const source = async (pop: Daemon) =>
      (await pop.rpc<{ replicas: { source: string }[] }>('replicas', { prefix: `${HOST}${path}` }))
        .replicas[0]?.source;
    await until('it is mirrored', async () => (await source(cluster.pops[1]!)) === 'plan');
    // Another PoP may have it as the parent, but none has replicated it for its own clients.
    const elsewhere = await cluster.pops[2]!.rpc<{ copies: { kind: string; copies: number }[] }>('accuracy');
    expect(elsewhere.copies.find(({ kind }) => kind === 'announcement')?.copies ?? 0).toBe(0);
    expect((await get(cluster.pops[1]!, path)).headers['cache-status']).toMatch(/; hit/);
    expect(origin.asked.get(path)).toBe(1);
    const copies = async () =>
      (await cluster.pops[1]!.rpc<{ copies: { kind: string; usedBytes: number }[] }>('accuracy')).copies.find(
        ({ kind }) => kind === 'announcement',
      );
    await until('its use is counted', async () => ((await copies())?.usedBytes ?? 0) > 0);
  });

  it('sends one origin request for a resource that is announced to all PoPs', async () => {
    const path = '/everywhere';
    await cluster.pops[0]!.rpc('announce', {
      url: `http://${HOST}${path}`,
      at: Date.now() + 60_000,
      check: false,
    });
    const total = async (pop: Daemon) =>
      (await pop.rpc<{ replicas: unknown[] }>('replicas', { prefix: `${HOST}${path}` })).replicas.length;
    await until('all PoPs have it', async () => {
      const totals = await Promise.all(cluster.pops.map(total));
      return totals.every((count) => count === 1);
    });
    expect(origin.asked.get(path)).toBe(1);
  });

  it('explains why a resource is stored, and lists its holders', async () => {
    const answer = await cluster.pops[1]!.rpc<{ here: boolean; answer: string; steps: unknown[] }>(
      'explain',
      {
        resource: `http://${HOST}/shared/once`,
      },
    );
    expect(answer.here).toBe(true);
    expect(answer.steps.length).toBeGreaterThan(1);
    await until('others are known to hold it', async () => {
      const tag = await cluster.pops[1]!.rpc<{ replication: string; holders: unknown[] }>('tag', {
        resource: `http://${HOST}/shared/once`,
      });
      return tag.replication === 'held' && tag.holders.length > 1;
    });
  });

  it('shuts every daemon down cleanly on SIGTERM', async () => {
    expect(await Promise.all(cluster.pops.map((pop) => pop.stop()))).toEqual([0, 0, 0]);
  });
});
