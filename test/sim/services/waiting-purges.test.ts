import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { purge } from '../../../node/admin/rpc/methods/purge.ts';
import type { SimulatedPop } from '../world/pop.ts';
import { CALL, openServices } from '../world/services.ts';
import { HOST, ServedCluster } from './world.ts';

let cluster: ServedCluster;
let issuer: SimulatedPop;
let daemon: Awaited<ReturnType<typeof openServices>>;

const purged = (params = {}) =>
  cluster.finish(purge.call({ prefix: `${HOST}/v1/`, ...params }, daemon, CALL));

async function isHit(pop: SimulatedPop): Promise<boolean> {
  const hits = () => pop.running?.edge.responses.total().hits;
  const before = hits();
  const response = await cluster.finish(pop.request({ host: HOST, path: '/v1/1.bin', address: '10.0.0.1' }));
  expect(response?.status).toBe(200);
  return hits() !== before;
}

/** Takes the budget for the prefix, without purging anything. */
function useUpBudget(): void {
  const { store, sites, clock } = daemon;
  for (const { id } of sites.all)
    for (const one of store.purges.purgesFor(id, { kind: 'prefix', prefix: `${HOST}/v1/` }, false))
      while (store.purges.reserve(one, clock.now()));
}

beforeEach(async () => {
  cluster = await new ServedCluster().start();
  [issuer] = cluster.pops;
  daemon = await cluster.finish(openServices(issuer, () => undefined));
  for (const pop of cluster.pops) await isHit(pop);
  await cluster.pass(3_000);
  for (const pop of cluster.pops) expect(await isHit(pop)).toBe(true);
  useUpBudget();
});
afterEach(() => cluster.stop());

const applied = () => cluster.pops.map(({ metrics }) => metrics.sum('purges_applied_total'));

describe('A purge above the budget', () => {
  it('is in effect here at once, and takes no replica from a peer that lacks it', async () => {
    const { originFills } = daemon.traffic;
    expect(await purged()).toMatchObject({
      seq: 0,
      missing: [{ code: 'PURGE_LIMITED' }, { code: 'PURGE_LIMITED' }],
    });
    expect(await isHit(issuer)).toBe(false);
    expect(daemon.traffic.originFills).toBe(originFills + 1);
  });

  it('is issued once for all its repetitions, and is hard if one of them is', async () => {
    for (const soft of [true, false, true]) await purged({ soft });
    const last = await purged({ soft: true, wait: true });
    expect([last.complete, applied()]).toEqual([true, [1, 1, 1]]);
    expect([...daemon.store.notices.ledger.list()].filter(({ kind }) => kind === 'purge')).toMatchObject([
      { seq: last.seq, body: { soft: false } },
    ]);
    const logged = await cluster.finish(daemon.purgeLog.list({ limit: 9, site: null, before: null }));
    expect(logged.map(({ seq }) => seq)).toEqual(Array(4).fill(last.seq));
  });

  it('does not join one that has its number', async () => {
    await purged();
    await cluster.pass(2_000, () => applied()[0] === 1);
    await purged();
    await cluster.pass(3_000);
    expect(applied()).toEqual([2, 2, 2]);
  });

  it('survives a power failure, and is then issued once', async () => {
    await purged();
    expect(applied()).toEqual([0, 0, 0]);
    for (let crashes = 0; crashes < 2; crashes += 1) {
      issuer.crash();
      await cluster.start([issuer], 15_000);
      expect(applied()).toEqual([1, 1, 1]);
    }
  });

  it('fails if it cannot be written', async () => {
    issuer.diskFails = true;
    await expect(purged()).rejects.toMatchObject({ code: 'STORE_IO' });
  });
});
