import { afterEach, describe, expect, it } from 'vitest';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { DistantCluster, FAR, NEAR, NEIGHBOR, type Options } from './world.ts';

const FILES = Array.from({ length: 24 }, (_, index) => `/a/${index}~100000`);
const ALL = [NEAR, FAR, NEIGHBOR];

let cluster: DistantCluster;
afterEach(() => cluster.stop());

async function startWithDemand(site: Partial<Site> = {}, options: Options = {}): Promise<void> {
  cluster = await DistantCluster.start(site, 'on', options);
  for (const path of FILES) await cluster.get(path, ...ALL.slice(0, options.running));
}

const storedAt = (pop: number) => cluster.running(pop).store.replicas.usage().replicas;
const isAvoided = (pop: number) =>
  [NEAR, pop].map((at) => {
    const routed = cluster
      .running(at)
      .table()
      .pops.find(({ id }) => id === cluster.running(pop).peers.self);
    return routed?.state === 'drain';
  });

describe('After a purge', () => {
  it.each(['auto', 'home'] as const)(
    'the origin sends each file once, with the shield %s',
    async (shield) => {
      await startWithDemand({ shield });
      await cluster.purge(20_000);
      expect(ALL.map(storedAt)).toEqual(ALL.map(() => FILES.length));
      expect(cluster.origin.requests).toBe(FILES.length);
    },
  );

  it.each(['down', 'failing'] as const)('an origin that is %s is spared until it is back', async (state) => {
    await startWithDemand();
    cluster.origin.state = state;
    await cluster.purge(60_000);
    // After 2, 3, 5, 9, 17 and 33 s.
    expect(cluster.origin.requests).toBeLessThanOrEqual(6 * ALL.length);
    cluster.origin.state = 'up';
    await cluster.wait(60_000);
    expect(ALL.map(storedAt)).toEqual(ALL.map(() => FILES.length));
  });

  it('no copy for demand takes the place of warming, although a peer has the file back first', async () => {
    await startWithDemand();
    await cluster.waitUntilSummaries(1_000);
    await cluster.purge(200);
    await cluster.get(FILES[0]!, NEAR);
    await cluster.wait(20_000);
    const copies = cluster
      .running(FAR)
      .store.replicas.catalogue.utility.copies.filter(({ copies }) => copies > 0);
    expect(copies).toMatchObject([{ kind: 'purge', copies: FILES.length }]);
  });

  it('a slow origin gets one request of each PoP at a time, and a rest after it', async () => {
    await startWithDemand();
    cluster.origin.state = 'slow';
    await cluster.purge(20_000);
    expect(cluster.origin.requests).toBeGreaterThan(0);
    expect(cluster.origin.requests).toBeLessThanOrEqual(3 * ALL.length);
  });

  it('nothing fetches the files of a site without warming, not even the forecast', async () => {
    await startWithDemand({ warm: false });
    await cluster.purge(300_000);
    expect(cluster.origin.requests).toBe(0);
  });
});

describe('A new PoP', () => {
  const bandwidth = 100_000;

  it('is avoided by DNS until it has copied the files from its peers', async () => {
    await startWithDemand({}, { running: 2, mirror: { bandwidth } });
    cluster.origin.requests = 0;
    await cluster.add(NEIGHBOR, 6_000);
    expect(isAvoided(NEIGHBOR)).toEqual([true, true]);
    await cluster.wait(30_000);
    expect([storedAt(NEIGHBOR), cluster.origin.requests]).toEqual([FILES.length, 0]);
    expect(isAvoided(NEIGHBOR)).toEqual([false, false]);
  });

  it('gets clients after the time limit, although it is not warm', async () => {
    await startWithDemand({}, { running: 2, mirror: { bandwidth, warmUp: 8_000 } });
    await cluster.add(NEIGHBOR, 6_000);
    expect(isAvoided(NEIGHBOR)).toEqual([true, true]);
    await cluster.wait(4_000);
    expect(isAvoided(NEIGHBOR)).toEqual([false, false]);
    expect(storedAt(NEIGHBOR)).toBeLessThan(FILES.length);
  });
});
