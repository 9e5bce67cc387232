import { afterAll, beforeAll, expect, it } from 'vitest';
import { announce, announceCancel, announceList } from '../../../node/admin/rpc/methods/announce.ts';
import { STALE_HOST } from '../cluster/operator.ts';
import { CALL, openServices } from '../world/services.ts';
import { DistantCluster, FAR, NEAR, NEIGHBOR } from './world.ts';

const HOUR_MS = 3_600_000;

let cluster: DistantCluster;
let services: Awaited<ReturnType<typeof openServices>>[];
const open = (pop: number) => cluster.finish(openServices(cluster.pop(pop), () => undefined));
beforeAll(async () => {
  cluster = await DistantCluster.start({}, 'on');
  services = [await open(NEAR), await open(FAR), await open(NEIGHBOR)];
});
afterAll(() => cluster.stop());

const urlOf = (name: string) => `${STALE_HOST}/${name}~5000`;
const add = (pop: number, name: string, aheadMs: number) =>
  cluster.finish(
    announce.call({ url: urlOf(name), at: cluster.pop(pop).demandNow + aheadMs }, services[pop]!, CALL),
  );
const cancel = (pop: number, name: string) =>
  cluster.finish(announceCancel.call({ url: urlOf(name) }, services[pop]!, CALL));
const listAt = async (pop: number) =>
  (await cluster.finish(announceList.call({}, services[pop]!, CALL))).announcements;

it.each([
  ['a past time', -365 * 24 * HOUR_MS, {}, /was 365 d.* ago, so nothing is replicated/],
  ['a missing file', HOUR_MS, { status: 404 }, /does not have the file/],
  ['a failing origin', HOUR_MS, { status: 503 }, /responds with 503/],
])('warns of %s', async (_, aheadMs, fault, warning) => {
  cluster.origin.faultOf = () => fault;
  expect((await add(NEAR, 'warned', aheadMs)).warnings).toEqual([expect.stringMatching(warning)]);
  cluster.origin.faultOf = () => ({});
  if (aheadMs > 0) await cancel(NEAR, 'warned');
});

it('lists and cancels an announcement at other PoPs, and then replicates nothing', async () => {
  expect(await add(NEAR, 'launch', 630_000)).toMatchObject({ warnings: [], bytes: 5_000, pops: 3 });
  await cluster.wait(2_000);
  expect(await listAt(FAR)).toMatchObject([{ key: urlOf('launch'), by: `pop-${NEAR}`, storedAt: 0 }]);
  expect((await cancel(FAR, 'launch')).pending).toEqual([]);
  cluster.origin.requests = 0;
  await cluster.wait(65_000);
  expect([await listAt(NEAR), await listAt(NEIGHBOR), cluster.origin.requests]).toEqual([[], [], 0]);
  await expect(cancel(FAR, 'launch')).rejects.toThrow('is not announced');
});

it('names the announcing PoP if that is down, and keeps a cancellation across its restart', async () => {
  await add(NEAR, 'kept', HOUR_MS);
  await add(NEAR, 'dropped', HOUR_MS);
  await cancel(NEAR, 'dropped');
  await cluster.wait(2_000);
  cluster.crash(NEAR);
  await cluster.wait(1_000);
  expect((await cancel(FAR, 'kept')).pending).toEqual([`pop-${NEAR}`]);
  expect(await listAt(NEIGHBOR)).toEqual([]);
  await expect(cancel(FAR, 'kept')).rejects.toThrow(`unless by pop-${NEAR}`);
  await cluster.add(NEAR, 1_000);
  services[NEAR] = await open(NEAR);
  expect(await listAt(NEAR)).toMatchObject([{ key: urlOf('kept') }]);
});
