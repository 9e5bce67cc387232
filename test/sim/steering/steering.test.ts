import { describe, expect, it } from 'vitest';
import { playSteering, swingOf } from './run.ts';
import {
  CAPACITY,
  RESPONSE_BYTES,
  regionOf,
  SITE,
  SteeredCluster,
  type SteeringOptions,
  WARMING_MS,
} from './world.ts';

async function start(options: Partial<SteeringOptions> = {}) {
  const cluster = await SteeredCluster.start({ seed: 1, regions: [0, 1, 2], ...options });
  cluster.demand[0] = 0.3;
  await cluster.pass(15);
  return cluster;
}

describe('Shares', () => {
  it.each(['processor', 'link'] as const)(
    'take half off a PoP at twice the capacity of its %s within three epochs',
    async (limit) => {
      const cluster = await start({ limit });
      cluster.demand[0] = 2;
      await cluster.pass(90);
      const shares = await cluster.pass(240, () => cluster.shareOf(0, 0));
      expect(Math.max(...shares)).toBeLessThanOrEqual(0.5);
      expect(swingOf(shares)).toBeLessThan(0.05);
      expect(Math.max(...cluster.pops.map(({ load }) => load))).toBeLessThan(1);
    },
  );

  it('leave a site with one of two machines while that has room', async () => {
    const cluster = await start({ regions: [0, 0] });
    cluster.demand[0] = 0.6;
    expect(new Set(await cluster.pass(200, () => cluster.shareOf(0, 0))).size).toBe(1);
  });

  it.each(['forecast', 'announced'] as const)(
    'follow %s demand only when the receivers are warm',
    async (type) => {
      const cluster = await start({ limit: 'link' });
      const flows = [{ site: SITE, region: regionOf(0), requests: 20 * CAPACITY, bytes: 0 }];
      for (const { router } of type === 'forecast' ? cluster.pops : cluster.pops.slice(2))
        router?.tell({ type, flows });
      expect(new Set(await cluster.pass(WARMING_MS / 1_000, () => cluster.shareOf(0, 0)))).toEqual(
        new Set([1]),
      );
      await cluster.pass(15);
      expect(cluster.shareOf(0, 0)).toBeCloseTo(0.37, 1);
    },
  );

  it('count an announced event once when its clients arrive', async () => {
    const cluster = await start({ limit: 'link' });
    const flows = [{ site: SITE, region: regionOf(0), requests: 0, bytes: 0.9 * CAPACITY * RESPONSE_BYTES }];
    await cluster.pass(30);
    cluster.pops[2]!.router?.tell({ type: 'announced', flows });
    await cluster.pass(60);
    cluster.demand[0] = 0.3 + 0.9;
    await cluster.pass(120);
    expect(cluster.shareOf(0, 0)).toBeCloseTo(0.75 / 1.2, 1);
  });

  it('do not move for demand that a PoP invents in another region', async () => {
    const cluster = await start();
    cluster.pops[2]!.meter.count(SITE, regionOf(0), 1e9, 1e13);
    expect(new Set(await cluster.pass(60, () => cluster.shareOf(0, 0)))).toEqual(new Set([1]));
  });

  it.each([1, 2])('settle under the faults of seed %i', async (seed) => {
    expect(await playSteering(seed)).toEqual([]);
  });
});

describe('Health', () => {
  const ownShares = (cluster: SteeredCluster, at = 0) =>
    [0, 1, 2].map((pop) => cluster.shareOf(pop, pop, at));

  it.each(['port', 'origin'] as const)(
    'removes a PoP without its %s at all PoPs, and restores it without clients',
    async (fault) => {
      const cluster = await start();
      cluster.pops[0]!.fault = fault;
      await cluster.pass(14);
      expect([0, 1, 2].map((at) => cluster.shareOf(1, 0, at))).toEqual([1, 1, 1]);
      await cluster.pass(40);
      cluster.pops[0]!.fault = undefined;
      await cluster.pass(10);
      expect(ownShares(cluster)).toEqual([1, 1, 1]);
    },
  );

  it.each([
    ['origin', 3, 0],
    ['port', 3, 0],
    ['port', 2, 1],
  ] as const)('with the fault %s at %i of three PoPs, removes %i', async (fault, count, removed) => {
    const cluster = await start();
    for (const pop of cluster.pops.slice(0, count)) pop.fault = fault;
    await cluster.pass(30);
    expect(ownShares(cluster).filter((share) => share === 0)).toHaveLength(removed);
  });

  it('keeps out a PoP that restarts behind a closed port', async () => {
    const cluster = await start();
    for (const fault of ['killed', 'port'] as const) {
      cluster.pops[2]!.fault = fault;
      await cluster.pass(10);
    }
    expect(ownShares(cluster)).toEqual([1, 1, 0]);
  });

  it.each([
    ['removes', false],
    ['keeps for its subscribers', true],
  ])('%s a port that has never answered', async (_, isForSubscribers) => {
    const cluster = await SteeredCluster.start({ seed: 1, regions: [0, 1, 2] });
    Object.assign(cluster.pops[0] ?? {}, { fault: 'port', isForSubscribers });
    await cluster.pass(8);
    expect(ownShares(cluster)).toEqual([Number(isForSubscribers), 1, 1]);
  });

  it('moves all of 1,000 sites whose origins a PoP has lost, and brings them back', async () => {
    const cluster = await start({ moreSites: 999 });
    const moved = () =>
      cluster.pops.map(({ routing }) => routing.table.pops.flatMap(({ sickFor = [] }) => sickFor).length);
    Object.assign(cluster.pops[0] ?? {}, { fault: 'origin' });
    await cluster.pass(25);
    expect(moved()).toEqual([1_000, 1_000, 1_000]);
    Object.assign(cluster.pops[0] ?? {}, { fault: undefined });
    await cluster.pass(50);
    expect(moved()).toEqual([0, 0, 0]);
  });

  it('lets a PoP without peers name those that still serve clients', async () => {
    const cluster = await start();
    cluster.pops[0]!.fault = 'cut-off';
    cluster.pops[2]!.fault = 'killed';
    await cluster.pass(10);
    expect(ownShares(cluster)).toEqual([1, 1, 0]);
  });
});
