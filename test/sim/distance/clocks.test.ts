import { afterEach, describe, expect, it } from 'vitest';
import type { ForecasterStatus } from '../../../actors/forecasts/forecaster.ts';
import { announce } from '../../../node/daemon/own-notices.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { DistantCluster, FAR, NEAR, NEIGHBOR } from './world.ts';

const POPS = [NEAR, FAR, NEIGHBOR];
const HOUR_MS = 3_600_000;
const EPOCH_MS = 30_000;
const STEPS = [8, -8, 10 * 8_760, -10 * 8_760];
let cluster: DistantCluster;
afterEach(() => cluster.stop());

const statusOf = (pop: number) =>
  cluster.finish(
    cluster
      .running(pop)
      .actors.forecaster.ask<ForecasterStatus>((reply) => ({ type: 'status', reply }), 5_000),
  );

function setClocks(pops: readonly number[], hours: number): void {
  for (const pop of pops) cluster.pop(pop).skewMs = hours * HOUR_MS;
}

async function restart(pop: number): Promise<void> {
  cluster.pop(pop).crash();
  await cluster.add(pop, 5_000);
}

describe.each(STEPS)('After an error of %d hours', (hours) => {
  it.each([
    { who: 'one clock', wrong: [FAR], restarts: false },
    { who: 'one clock during one run', wrong: [FAR], restarts: true },
    { who: 'all clocks', wrong: POPS, restarts: false },
  ])('in $who, responses, purges, demand and consensus are right', async ({ wrong, restarts }) => {
    const site: Partial<Site> = { shield: 'home' };
    cluster = await DistantCluster.start(site);
    await cluster.wait(EPOCH_MS);
    setClocks(wrong, hours);
    if (restarts) await restart(FAR);
    await cluster.get('/purged~100', ...POPS);
    await cluster.finish(cluster.issuePurge(FAR, 5_000));
    await cluster.wait(2 * EPOCH_MS);
    cluster.origin.cacheControl = 'max-age=3';
    await cluster.get('/brief~100', ...POPS);
    Object.assign(cluster.origin, { version: 2, cacheControl: 'max-age=3600' });
    setClocks(wrong, 0);
    if (restarts) await restart(FAR);
    await cluster.wait(EPOCH_MS + 1_000);

    for (const pop of POPS) {
      const { newest } = await statusOf(pop);
      const ages = [...newest.values()].map(({ from }) => cluster.pop(pop).now - from);
      expect(ages.filter((ms) => ms > 0 && ms <= 2 * EPOCH_MS)).toHaveLength(POPS.length);
    }
    const whole = POPS.map(() => ({ isWhole: true }));
    for (const path of ['/brief~100', '/purged~100']) {
      expect(await cluster.get(path, ...POPS)).toMatchObject(whole);
      await cluster.get(path, ...POPS);
      expect(cluster.origin.requests).toBe(0);
    }
    await cluster.get('/new~100', FAR);
    expect(await cluster.get('/new~100', NEIGHBOR)).toMatchObject([{ source: 'peer' }]);
    cluster.origin.version = 3;
    await cluster.pass(2_000, cluster.issuePurge(FAR, 2_000));
    expect(await cluster.get('/new~100', ...POPS)).toMatchObject(whole);

    await cluster.wait(14 * EPOCH_MS);
    const rules = wrong === POPS && hours > 0 ? 2 : 1;
    for (const pop of POPS)
      expect((await statusOf(pop)).agreement).toMatchObject({ voting: true, degraded: false, rules });
  });
});

describe('After a clock that was ahead', () => {
  async function storeAhead(hours: number, path: string): Promise<void> {
    cluster = await DistantCluster.start({ shield: 'off' });
    setClocks([FAR], hours);
    await cluster.get(path, FAR);
    await cluster.wait(3_000);
    setClocks([FAR], 0);
    cluster.origin.version = 2;
    await cluster.wait(EPOCH_MS);
  }

  it('peers take the files whose versions it has numbered', async () => {
    await storeAhead(87_600, '/file~100');
    await cluster.get('/file~100', FAR);
    await cluster.wait(3_000);
    expect(await cluster.get('/file~100', NEIGHBOR)).toMatchObject([{ source: 'peer', isWhole: true }]);
  });

  it('an unrequested response is kept while its date is far, and is gone when that comes', async () => {
    await storeAhead(8, '/file~100');
    expect(cluster.running(FAR).store.replicas.usage().replicas).toBe(1);
    for (const hours of [7.9, 8]) {
      setClocks(POPS, hours);
      await cluster.wait(5_000);
    }
    expect(await cluster.get('/file~100', FAR)).toMatchObject([{ isWhole: true }]);
  });

  it('a drain lasts as long as it was meant to', async () => {
    cluster = await DistantCluster.start({});
    const { id, world } = cluster.pop(FAR);
    const avoiding = () => POPS.filter((pop) => cluster.running(pop).drains.isAvoided(id));
    setClocks([FAR], 8);
    const until = Math.floor(world.clock.now()) + 30_000;
    await cluster.finish(announce(cluster.running(FAR), { state: 'drained', until }, world));
    setClocks([FAR], 0);
    await cluster.wait(25_000);
    expect(avoiding()).toEqual(POPS);
    await cluster.wait(15_000);
    expect(avoiding()).toEqual([]);
  });
});
