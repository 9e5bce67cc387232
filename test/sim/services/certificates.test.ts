import { afterEach, describe, expect, it } from 'vitest';
import { certificateRenew } from '../../../node/admin/rpc/methods/certificate.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';
import type { SimulatedPop } from '../world/pop.ts';
import { ServedCluster } from './world.ts';

const SITE = 'files' as SiteId;
let cluster: ServedCluster;
afterEach(() => cluster.stop());

/** Creates a cluster whose authority sends its challenges to the last PoP. */
function create(site: Partial<Site> = {}): ServedCluster {
  cluster = new ServedCluster({ certificate: 'auto', ...site });
  cluster.authority.respond = (host, token) => cluster.pops[2].running?.edge.challengeResponse(host, token);
  return cluster;
}

const idOf = (pop: SimulatedPop) => pop.running?.certificates.holdings.of(SITE).current?.id;
const ids = () => [...new Set(cluster.pops.map(idOf))];
const orderer = () => cluster.pops.find((pop) => pop.certificate.name === cluster.authority.orders[0]?.pop)!;
const untilOrdering = () => cluster.pass(60_000, () => cluster.authority.orders.length > 0);
const renew = (pop: SimulatedPop, timeoutMs?: number) =>
  cluster.finish(
    certificateRenew.call({ site: SITE, timeoutMs }, pop.running!, { signal: new AbortController().signal }),
  );

describe('An automatic certificate', () => {
  it('takes one order, and reaches only the PoPs that its site allows', async () => {
    await create({ allow: ['pop-0', 'pop-1'] }).start(cluster.pops, 15_000);
    const [first] = ids();
    expect(cluster.pops.map(idOf)).toEqual([expect.any(String), first, undefined]);
    expect(cluster.authority.orders).toHaveLength(1);
    expect(cluster.pops.flatMap((pop) => pop.running!.certificates.problems())).toEqual([]);
  });

  it('is renewed on demand, also after the command has stopped waiting, and reaches a PoP that was down', async () => {
    await create().start(cluster.pops, 15_000);
    const [first] = ids();
    const [pop, down] = cluster.pops;
    down.crash();
    await expect(renew(pop, 100)).rejects.toThrow('the order continues');
    const { id } = await renew(pop);
    await cluster.start([down]);
    expect([id === first, ids(), cluster.authority.orders.length]).toEqual([false, [id], 2]);
  });

  it('does not count an order as failed that a shutdown has interrupted', async () => {
    await create().start(cluster.pops, 0);
    await untilOrdering();
    const pop = orderer();
    for (const other of cluster.pops) if (other !== pop) other.crash();
    await cluster.finish(pop.stop());
    await cluster.start([pop], 1_000);
    expect(pop.running?.certificates.holdings.of(SITE)).toEqual({ former: [] });
  });
});

describe('The actor for certificates', () => {
  it('keeps its certificate through a failure, and still orders afterwards', async () => {
    await create().start(cluster.pops, 15_000);
    const before = ids();
    for (const pop of cluster.pops) cluster.fail(pop, 'certificates');
    await cluster.pass(40_000);
    expect(cluster.pops.map(({ metrics }) => metrics.sum('actor_restarts_total'))).toEqual([1, 1, 1]);
    expect([ids(), cluster.authority.orders.length]).toEqual([before, 1]);
    const { id } = await renew(cluster.pops[1]);
    await cluster.pass(1_000);
    expect(ids()).toEqual([id]);
  });

  it('repeats an order during which it has failed, after the delay of a failed order', async () => {
    await create().start(cluster.pops, 0);
    await untilOrdering();
    cluster.fail(orderer(), 'certificates');
    await cluster.pass(110_000);
    expect([ids(), cluster.authority.orders.length]).toEqual([[undefined], 1]);
    await cluster.pass(20_000);
    expect([ids(), cluster.authority.orders.length]).toEqual([[expect.any(String)], 2]);
  });
});

it('Many certificates take one order each, although their proofs do not fit at once and a turn is too short', async () => {
  const hosts = Array.from({ length: 30 }, (_, at) => `h${at}.example`);
  cluster = await new ServedCluster({ certificate: 'auto', hosts }, { moreSites: 39 }).start();
  const held = () => cluster.pops.map(({ running }) => running?.certificates.holdings.served().length ?? 0);
  for (let minute = 0; minute < 40 && Math.min(...held()) < 40; minute += 1) await cluster.pass(60_000);
  expect(held()).toEqual([40, 40, 40]);
  expect(cluster.authority.orders).toHaveLength(40);
});
