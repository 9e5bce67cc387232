import { afterEach, expect, it } from 'vitest';
import { announce } from '../../../node/admin/rpc/methods/announce.ts';
import { STALE_HOST } from '../cluster/operator.ts';
import { CALL, openServices } from '../world/services.ts';
import { DistantCluster, FAR, NEAR, NEIGHBOR, ORIGIN_MS } from './world.ts';

const SIZE = 4_000;
const WEEK = { days: 7, limit: 10 };

let cluster: DistantCluster;
afterEach(() => cluster.stop());

const open = (pop: number) => cluster.finish(openServices(cluster.pop(pop), () => undefined));

it('enters an unused replica as a cost, and its first use as the miss that it replaced, across a restart', async () => {
  cluster = await DistantCluster.start({ shield: 'off' }, 'on');
  const [near, far] = [await open(NEAR), await open(FAR)];
  const gain = () => cluster.finish(near.monitor.gain(WEEK));
  await cluster.warm('first');
  const before = await gain();
  expect(before.summary).toBe('Nothing was gained, because nothing was replicated ahead of a request.');
  // This PoP runs no monitor.
  expect(before.unreachable).toEqual([`pop-${NEIGHBOR}`]);
  expect(before.total.waitMs).toBeGreaterThanOrEqual(2 * (ORIGIN_MS[NEAR]! + ORIGIN_MS[FAR]!));

  const path = `/launch/file~${SIZE}`;
  await cluster.finish(announce.call({ url: STALE_HOST + path, at: far.demand.now() + 20_000 }, far, CALL));
  await cluster.wait(15_000);
  const unused = await gain();
  expect(unused.summary).toMatch(/^2 files are ready for \d+ expected requests each\. .* more/);
  expect(unused.summary).toMatch(/no client has requested yet: .* through announcements\.$/);
  expect(unused.total.costs).toEqual([{ kind: 'announcement', unusedBytes: 2 * SIZE }]);
  expect(unused.total.replicated.originBytes + unused.total.replicated.peerBytes).toBe(2 * SIZE);

  // Two clients at once are one first use.
  await cluster.get(path, FAR, FAR);
  await cluster.get(path, FAR);
  const { total, sites, days, summary } = await gain();
  expect(total).toMatchObject({ uses: 1, kinds: [{ kind: 'announcement' }] });
  expect(total.costs).toEqual([{ kind: 'announcement', unusedBytes: SIZE }]);
  expect(total.savedMs / ORIGIN_MS[FAR]!).toBeCloseTo(1, 1);
  expect(total.replaced.originBytes + total.replaced.peerBytes).toBe(SIZE);
  expect([sites[0]?.savedMs, days.at(-1)?.savedMs]).toEqual([total.savedMs, total.savedMs]);
  expect(summary).toMatch(
    /^Clients waited about \d+ % less than without replication, through announcements\./,
  );

  await cluster.wait(6_000);
  cluster.crash(FAR);
  await cluster.wait(1_000);
  await cluster.add(FAR, 10_000);
  await open(FAR);
  await cluster.wait(100);
  expect((await gain()).total).toEqual({ ...total, ready: expect.anything() });
});
