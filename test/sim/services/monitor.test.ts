import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import type { Monitor } from '../../../node/admin/monitor/monitor.ts';
import { Recorder } from '../../../node/admin/monitor/recorder.ts';
import { openServices } from '../world/services.ts';
import { ServedCluster } from './world.ts';

let cluster: ServedCluster;
let monitors: Monitor[];
beforeEach(async () => {
  // Virtual time would not wait for a module that is being loaded.
  await import('../../../node/admin/monitor/overview.ts');
  cluster = await new ServedCluster().start();
  const services = await cluster.finish(
    Promise.all(cluster.pops.map((pop) => openServices(pop, () => undefined))),
  );
  monitors = services.map(({ monitor }) => monitor);
});
afterEach(() => {
  cluster.stop();
  vi.restoreAllMocks();
});

/** Returns for each PoP how many PoPs it has a current report of. */
async function reportsHeld(): Promise<number[]> {
  const overviews = await cluster.finish(Promise.all(monitors.map((monitor) => monitor.overview())));
  return overviews.map(({ pops }) => pops.filter(({ state, report }) => state === 'up' && report).length);
}

describe('The actor of the monitor', () => {
  it('sends its reports to all PoPs, also after it has failed', async () => {
    expect(await reportsHeld()).toEqual([0, 0, 0]);
    await cluster.pass(5_000);
    expect(await reportsHeld()).toEqual([3, 3, 3]);

    vi.spyOn(Recorder.prototype, 'receive').mockImplementationOnce(() => {
      throw new Error('a bug');
    });
    // The reports from before the failure expire in this time.
    await cluster.pass(30_000);
    expect(cluster.pops.map(({ metrics }) => metrics.sum('actor_restarts_total')).sort()).toEqual([0, 0, 1]);
    expect(await reportsHeld()).toEqual([3, 3, 3]);
  });
});
