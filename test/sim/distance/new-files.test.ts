import { afterEach, describe, expect, it } from 'vitest';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { STALE_HOST } from '../cluster/operator.ts';
import { DistantCluster, FAR, NEAR, NEIGHBOR } from './world.ts';

const POPS = [NEAR, FAR, NEIGHBOR];
const keyOf = (path: string) => `${STALE_HOST}${path}` as ResourceKey;

let cluster: DistantCluster;
afterEach(() => cluster.stop());

const utilityAt = (pop: number) => cluster.pop(pop).running!.store.replicas.catalogue.utility;

function publish(...keys: ResourceKey[]): Promise<unknown> {
  const publication = { index: keyOf('/feed'), files: keys.map((key) => ({ key })) };
  const { newFiles } = cluster.pop(NEAR).running!.actors;
  return cluster.pass(
    5_000,
    newFiles.ask<void>((reply) => ({ type: 'publish', publication, reply }), 1_000),
  );
}

async function expectHits(path: string, pops: readonly number[]): Promise<void> {
  for (const response of await cluster.get(path, ...pops)) expect(response.isWhole).toBe(true);
  expect([cluster.origin.requests, cluster.calls.get('replica')]).toEqual([0, undefined]);
}

describe('New files of an index', () => {
  it('leave the origin once, and are hits for the first client at every PoP', async () => {
    cluster = await DistantCluster.start({}, 'on');
    const paths = ['/post~1000', '/image~9000000'];
    await publish(...paths.map(keyOf), 'unknown.example/x~1' as ResourceKey, keyOf('/not canonical~1'));
    expect(cluster.origin.bytes).toBe(9_001_000);
    for (const path of paths) await expectHits(path, POPS);
    for (const pop of POPS)
      expect(utilityAt(pop).families.records()).toMatchObject([{ files: 2, requested: 2 }]);
  });

  it('reach a PoP that was down, although the one that found them has crashed since', async () => {
    cluster = await DistantCluster.start({}, 'on');
    cluster.pop(FAR).crash();
    await publish(keyOf('/post~1000'));
    cluster.pop(NEAR).crash();
    await cluster.pass(20_000, Promise.all([NEAR, FAR].map((pop) => cluster.pop(pop).start())));
    await expectHits('/post~1000', [FAR]);
  });

  it('form a series whose agreed forecast reaches the PoP of its clients, but no plan of files', async () => {
    cluster = await DistantCluster.start({}, 'on');
    const paths = [1, 2, 3, 4, 5, 6].map((post) => `/post-${post}~1000`);
    await publish(...paths.map(keyOf));
    for (const path of paths) await cluster.get(path, FAR);
    await cluster.pass(70_000);
    const forecasts = POPS.map((pop) => utilityAt(pop).families.records()[0]?.forecast ?? 0);
    expect(forecasts.map((rate) => rate > 0)).toEqual([false, true, false]);
    const { forecaster } = cluster.pop(FAR).running!.actors;
    const plan = forecaster.ask((reply) => ({ type: 'list-plan', limit: 9, pop: undefined, reply }), 1_000);
    expect(await cluster.pass(100, plan)).toMatchObject({ basis: 'agreed', listed: [] });
  });
});
