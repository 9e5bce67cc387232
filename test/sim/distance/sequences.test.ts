import { afterEach, describe, expect, it } from 'vitest';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import { STALE_HOST } from '../cluster/operator.ts';
import { build, jobOf } from './builds.ts';
import { DistantCluster, FAR, NEAR, OCEAN_MS } from './world.ts';

const JOB = jobOf('build', 60);
const SHORT_JOB = JOB.slice(0, 20);

let cluster: DistantCluster;
afterEach(() => cluster.stop());

/** Starts two PoPs early in an epoch, so that no summary causes copies. */
async function start(site: Partial<Site> = {}, ownRequests: 'on' | 'off' = 'on'): Promise<void> {
  cluster = await DistantCluster.start({ warm: false, ...site }, ownRequests, { running: 2 });
  await cluster.waitUntilSummaries(24_000);
}

const copies = () => cluster.running(FAR).store.utility.copies.find(({ kind }) => kind === 'trails')!;

describe('A build that another PoP has seen', () => {
  it('finds most files in place, also sliced ones, for two questions and no request to the origin', async () => {
    await start();
    const job = [...JOB, '/build/large~9000000'];
    await build(cluster, NEAR, job);
    cluster.origin.requests = 0;
    expect(await build(cluster, FAR, JOB)).toBeLessThan(0.6 * JOB.length * OCEAN_MS);
    expect(await build(cluster, FAR, job.slice(-1))).toBeLessThan(OCEAN_MS);
    expect(copies().uses).toBeGreaterThan(JOB.length / 2);
    // At the end of the trail, the PoP asks whether it has grown.
    expect(cluster.calls.get('trail')).toBe(2);
    expect(cluster.origin.requests).toBe(0);
  });

  it('gets every file if that PoP is lost on the way', async () => {
    await start();
    await build(cluster, NEAR, JOB);
    cluster.origin.requests = 0;
    cluster.crash(NEAR, 17 * OCEAN_MS);
    await build(cluster, FAR, JOB);
    expect(copies().uses).toBeGreaterThan(0);
    expect(cluster.origin.requests).toBeGreaterThan(0);
  });

  it('brings back nothing that was purged', async () => {
    await start();
    await build(cluster, NEAR, JOB);
    await build(cluster, FAR, JOB.slice(0, 25));
    await cluster.purge(1_000);
    await build(cluster, FAR, JOB.slice(25, 40));
    expect(cluster.origin.requests).toBe(15);
  });
});

describe('A copy along a trail that no peer delivers', () => {
  it('reaches the origin only if a client has joined it', async () => {
    await start();
    const { edge, sites } = cluster.running(FAR);
    const site = sites.ofHost(STALE_HOST)!;
    const paths = JOB.slice(0, 2);
    await build(cluster, NEAR, paths);
    cluster.origin.requests = 0;
    cluster.crash(NEAR, OCEAN_MS / 4);
    const options = {
      purpose: 'sequence',
      isPeersOnly: true,
      source: 'plan',
      pace: async () => undefined,
    } as const;
    const replication = Promise.allSettled(
      paths
        .map((path) => (STALE_HOST + path) as ResourceKey)
        .map((key) => edge.replication.copy(site, { key, key16: key16Of(key, site.secret) }, options)),
    );
    await cluster.wait(10);
    await build(cluster, FAR, paths.slice(1));
    expect(await cluster.finish(replication)).toMatchObject([
      { reason: { code: 'CONTENT_MISSING' } },
      { status: 'fulfilled' },
    ]);
    expect(cluster.origin.requests).toBe(1);
  });
});

describe('No PoP asks for a trail', () => {
  it.each([
    ['with prefetch = false', { prefetch: false }, 'on', '', []],
    ['without own requests', {}, 'off', '', []],
    ['of URLs with a query', {}, 'on', '?user=1', []],
    ['of requests with credentials', {}, 'on', '', ['authorization', 'Bearer a']],
  ] as const)('%s', async (_, site, ownRequests, query, headers) => {
    await start(site, ownRequests);
    const job = SHORT_JOB.map((path) => path + query);
    cluster.origin.cacheControl = 'public, max-age=3600';
    await build(cluster, NEAR, job);
    cluster.headers = [...headers];
    await build(cluster, FAR, job);
    expect(cluster.calls.has('trail')).toBe(false);
  });
});
