import { describe, expect, it } from 'vitest';
import type { Key16, PopId, SiteId } from '../../../protocol/core/ids.ts';
import { ClusterDemand } from '../../../protocol/placement/cluster-demand.ts';
import { CoRequestCounts } from '../../../protocol/placement/co-request-counts.ts';
import { DecayingCounts, SPEEDS } from '../../../protocol/placement/decaying-counts.ts';
import { FetchTimes } from '../../../protocol/placement/fetch-times.ts';
import type { FetchSource } from '../../../protocol/placement/miss-cost.ts';
import { RATES, RateWeights, weightsOf } from '../../../protocol/placement/rate-weights.ts';
import { ReplicationAccounts } from '../../../protocol/placement/replication-accounts.ts';
import { ResourceNumbers } from '../../../protocol/placement/resource-numbers.ts';
import { type Surroundings, Utility } from '../../../protocol/placement/utility.ts';

const MIB = 2 ** 20;
const PEER: FetchSource = { kind: 'peer', firstByteMs: 30, roundTripMs: 0, byteMs: 1 / 10_000 };
const ORIGIN: FetchSource = { ...PEER, kind: 'origin', firstByteMs: 200 };
/** Number of the PoP that announces demand. */
const ANNOUNCER = 2;

/** One PoP of a cluster of four, with resources of 1 KiB, none of them stored here. */
function createUtility(surroundings: Partial<Surroundings> = {}) {
  const cluster = new ClusterDemand(100);
  cluster.pops = 4;
  const utility = new Utility({
    pop: 0,
    capacity: 100,
    cluster,
    surroundings: {
      isStored: () => false,
      sizeOf: () => 1_024,
      nearestPeer: () => PEER,
      originOf: () => ORIGIN,
      storage: MIB,
      randomStored: () => undefined,
      ...surroundings,
    },
  });
  return { cluster, utility };
}

function announce(utility: Utility, demand: { requests?: number; start?: number }, now: number) {
  return utility.announce([{ resource: 7, reporter: ANNOUNCER, requests: 10, start: 1_000, ...demand }], now);
}

describe('DecayingCounts', () => {
  it('halves each count after its own half-life', () => {
    const counts = new DecayingCounts(1);
    counts.add(0, 1_000, 8);
    const read = new Float64Array(SPEEDS);
    counts.read(0, 1_000 + 360, read);
    expect(read[0]).toBeCloseTo(4, 3);
    expect(read[1]).toBeCloseTo(8 * 2 ** (-1 / 8), 3);
  });
});

describe('Utility', () => {
  it('replicates large content with a low chance of use only in off-peak hours', () => {
    const { utility } = createUtility({ sizeOf: () => MIB, storage: 100 * MIB });
    expect(announce(utility, { requests: 0.25 }, 900)).toHaveLength(0);
    utility.isOffPeak = true;
    expect(announce(utility, { requests: 0.25 }, 900)).toHaveLength(1);
  });

  it('values the last replica more, and risks fewer replicas, if origin traffic has a price', () => {
    const priced = (price: number) =>
      createUtility({
        sizeOf: () => MIB,
        storage: 100 * MIB,
        nearestPeer: () => undefined,
        originOf: () => ({ ...PEER, price }),
      }).utility;
    expect(priced(1_000).savedMs(7) - priced(0).savedMs(7)).toBeCloseTo(1_000);
    expect(announce(priced(0), { requests: 1 }, 900)).toHaveLength(1);
    expect(announce(priced(1_000), { requests: 1 }, 900)).toHaveLength(0);
    expect(announce(priced(1_000), { requests: 10 }, 900)).toHaveLength(1);
  });

  it('values a replica by the source that a miss would use', () => {
    const savedMs = (roundTripMs: number) =>
      createUtility({
        nearestPeer: () => ({ ...PEER, firstByteMs: roundTripMs, roundTripMs }),
      }).utility.savedMs(7);
    expect(savedMs(100)).toBeCloseTo(100, 0);
    expect(savedMs(400)).toBeCloseTo(200, 0);
  });

  it('ranks frequent, small and rare content above the rest', () => {
    const { utility } = createUtility({
      sizeOf: (resource) => (resource === 2 ? MIB : 1_024),
      nearestPeer: (resource) => (resource === 3 ? undefined : PEER),
    });
    for (const resource of [0, 0, 0, 1, 2, 3]) utility.count(resource, 1_000);
    const [frequent, once, large, lastCopy] = [0, 1, 2, 3].map((resource) =>
      utility.utility(resource, 1_060),
    );
    expect(frequent).toBeGreaterThan(once ?? 0);
    expect(once).toBeGreaterThan(large ?? 0);
    expect(lastCopy).toBeGreaterThan(once ?? 0);
  });

  it('orders the co-requested files of a page once visits have shown them', () => {
    const { utility } = createUtility();
    const orders = Array.from({ length: 5 }, (_, client) => {
      const coRequested = utility.visit(0, client, 100 * client);
      utility.visit(1, client, 100 * client + 1);
      return coRequested.map(({ resource }) => resource);
    });
    expect(orders).toEqual([[], [1], [1], [1], [1]]);
  });

  it('needs a second visit for a co-requested file while most such replicas are unused', () => {
    const { utility } = createUtility();
    utility.copied({ resource: 7, kind: 'companions', reporter: 0, chance: 1 }, 0);
    const ordersOf = (client: number) =>
      [0, 1].flatMap((resource) => utility.visit(resource, client, 1)).length;
    expect([1, 2, 3].map(ordersOf)).toEqual([0, 0, 1]);
  });

  it('orders no replica of a resource that is stored, too large or hardly requested', () => {
    const rate = 1 / 60;
    const request = ({ cluster, utility }: ReturnType<typeof createUtility>) => {
      cluster.add(1, [[5, 600 * rate]], 600);
      return utility.demandElsewhere(5, 600);
    };
    expect(request(createUtility())?.kind).toBe('demand');
    expect(request(createUtility({ isStored: () => true }))).toBeUndefined();
    expect(request(createUtility({ sizeOf: () => MIB / 2 }))).toBeUndefined();
    expect(createUtility().utility.demandElsewhere(5, 600)).toBeUndefined();
  });

  it('does not replicate what one client elsewhere wanted, if the storage will soon be full', () => {
    const orderAfter = (ownFiles: number, requests = 1) => {
      const { cluster, utility } = createUtility({ sizeOf: () => 10_000 });
      for (let resource = 0; resource < ownFiles; resource += 1) utility.count(resource, 10);
      cluster.add(1, [[99, requests]], 30);
      return utility.demandElsewhere(99, 30);
    };
    expect(orderAfter(0)?.kind).toBe('demand');
    expect(orderAfter(10)).toBeUndefined();
    expect(orderAfter(10, 2)?.kind).toBe('demand');
    expect(orderAfter(40, 2)).toBeUndefined();
  });

  it('protects a replicated co-requested file from eviction for a minute', () => {
    const { utility } = createUtility();
    utility.copied({ resource: 7, kind: 'companions', reporter: 0, chance: 1 }, 100);
    expect(utility.utility(7, 159)).toBe(Number.POSITIVE_INFINITY);
    expect(utility.utility(7, 161)).toBeLessThan(1);
  });

  it('orders a replica of an announced resource from ten minutes before the start until ten minutes after it', () => {
    const { utility } = createUtility();
    const ordered = [399, 400, 1_600, 1_601].map((now) => announce(utility, { start: 1_000 }, now).length);
    expect(ordered).toEqual([0, 1, 1, 0]);
  });

  it('orders an announced resource that an early request has not stored, unless its demand is negligible', () => {
    const { utility } = createUtility();
    expect(announce(utility, { requests: 0.01 }, 900)).toEqual([]);
    utility.count(7, 900);
    expect(announce(utility, {}, 901)).toMatchObject([{ resource: 7 }]);
  });

  it('protects an announced replica until its first use, at most until ten minutes after the start', () => {
    const { utility } = createUtility();
    const [order] = announce(utility, {}, 900);
    if (order) utility.copied(order, 900);
    expect([utility.utility(7, 1_599), utility.utility(7, 1_601) < 1]).toEqual([
      Number.POSITIVE_INFINITY,
      true,
    ]);
    utility.count(7, 1_000);
    expect(utility.utility(7, 1_001)).toBeLessThan(1);
  });

  it('does not change the utility of a resource when it is announced', () => {
    const { utility } = createUtility();
    utility.count(7, 100);
    const before = utility.utility(7, 900);
    announce(utility, { requests: 1e9 }, 900);
    expect(utility.utility(7, 900)).toBe(before);
  });

  it('lowers the trust in a PoP for unused announcements, and raises it for correct ones', () => {
    const { utility } = createUtility();
    const trust = () => utility.copies.trustIn('announcement', ANNOUNCER);
    for (let n = 10; n < 60; n += 1)
      utility.copied(
        { resource: n, kind: 'announcement', reporter: ANNOUNCER, chance: 1, until: 1_600 },
        900,
      );
    const fallen = trust();
    expect(fallen).toBeLessThan(0.4);
    expect(utility.copies.trustIn('announcement', ANNOUNCER + 1)).toBe(1);
    announce(utility, {}, 900);
    utility.count(7, 1_000);
    expect(trust()).toBeGreaterThan(fallen);
  });

  it('stops replication for burst reports when unused ones take a fifth of the storage', () => {
    const { utility } = createUtility({ sizeOf: () => MIB / 10 });
    const orders = [1, 2, 3].map((resource) => {
      const order = utility.burst(resource, 5, 100, 100);
      if (order) utility.copied(order, 100);
      return order !== undefined;
    });
    expect(orders).toEqual([true, true, false]);
  });

  it('raises the utility of a stored resource as soon as a burst is reported', () => {
    const { utility } = createUtility({ isStored: () => true });
    utility.count(1, 100, 5);
    utility.count(2, 100);
    utility.burst(2, 5, 100, 110);
    expect(utility.utility(2, 110)).toBeGreaterThan(utility.utility(1, 110));
  });

  it('ranks popular content above a flood of false burst reports', () => {
    const { cluster, utility } = createUtility();
    for (const pop of [1, 2]) cluster.add(pop, [[0, 500]], 100);
    for (let n = 0; n < 10_000; n += 1) utility.burst(1 + (n % 40), 3, 2 ** 31, 100);
    expect(utility.utility(1, 100)).toBeLessThan(utility.utility(0, 100) / 3);
  });

  it('counts no negative requests for a resource that is forgotten before its estimate is checked', () => {
    const { utility } = createUtility({ randomStored: () => 7 });
    utility.count(7, 0, 1_000);
    utility.count(8, 86_400);
    utility.forget(7);
    utility.count(8, 90_000);
    expect(Math.min(...utility.weights.sums.actual)).toBeGreaterThan(0);
  });

  it('explains that a forecast has lost its credit, if nothing else speaks for a replica', () => {
    const { cluster, utility } = createUtility();
    const forecasts = Array.from({ length: 50 }, (_, resource) => [resource, 0.01] as const);
    const seen = { requests: 1, kind: 0, clients: [1, 0] } as const;
    cluster.sightings.add(
      forecasts.map(([resource]) => ({ resource, ...seen })),
      0,
    );
    for (const now of [1e6, 1e6 + 3_600]) utility.setForecasts(forecasts, 1_800, now);
    expect(utility.explainReplication(5, 1e6 + 3_600)).toMatchObject({
      kind: 'forecast',
      trust: expect.closeTo(0.02, 2),
      refusal: 'unlikely',
    });
  });

  it('values a file by how soon similar files were wanted here, while it is wanted elsewhere', () => {
    const { cluster, utility } = createUtility({ storage: 1e9, sizeOf: () => 40_000 });
    const report = (resources: number[], now: number) => {
      cluster.add(
        1,
        resources.map((resource) => [resource, 1]),
        now,
      );
      cluster.sightings.add(
        resources.map((resource) => ({ resource, requests: 1, kind: 0, clients: [1 << resource, 0] })),
        now,
      );
      utility.reported(resources, now);
    };
    // The store is full of files that are worth more per byte than one request elsewhere suggests.
    utility.retention.evicted(70_000, 1e-7, 1_000);
    report(
      Array.from({ length: 20 }, (_, resource) => resource),
      1_000,
    );
    expect(utility.demandElsewhere(19, 1_000)).toBeUndefined();
    for (const resource of [0, 1, 2]) utility.count(resource, 1_010 + 5 * resource);
    report([20], 1_030);
    expect(utility.demandElsewhere(20, 1_030)?.kind).toBe('demand');
    expect(utility.expected(20, 1_030 + 3_600)).toBeLessThan(utility.expected(0, 1_030 + 3_600));
  });

  it('explains a refused replication by its chance, the trust and the reason', () => {
    const { utility } = createUtility();
    expect(utility.explainReplication(5, 600)).toMatchObject({
      kind: 'demand',
      trust: 1,
      refusal: 'unlikely',
    });
  });
});

describe('ClusterDemand', () => {
  it('caps the requests of one PoP at the volume that other PoPs report', () => {
    const cluster = new ClusterDemand(10);
    cluster.pops = 4;
    for (const pop of [1, 2, 3]) cluster.add(pop, [[0, 5_000]], 1_000);
    cluster.add(4, [[1, 1_000_000]], 1_000);
    const counts = new Float64Array(SPEEDS);
    cluster.counts.read(1, 1_000, counts);
    expect(counts[0]).toBeCloseTo(5_000, 1);
  });
});

describe('CompanionCounts', () => {
  it('ignores pairs that only one other PoP reports', () => {
    const coRequested = new CoRequestCounts(10);
    const list = (pop: number) => {
      const found: number[] = [];
      coRequested.forEach(0, pop, 1, (coRequest) => void found.push(coRequest));
      return found;
    };
    coRequested.add(1, 0, 5);
    expect(list(1)).toEqual([5]);
    expect(list(2)).toEqual([]);
    coRequested.add(3, 0, 5);
    expect(list(2)).toEqual([5]);
  });
});

describe('CopyAccounts', () => {
  it('lose their trust within a few dozen evictions while most stay unused, and not otherwise', () => {
    const trustAfter = (isUsed: (resource: number) => boolean) => {
      const copies = new ReplicationAccounts();
      for (let resource = 0; resource < 30; resource += 1) {
        copies.add(resource, { kind: 'demand', reporter: 0, chance: 0.5 }, 100, 0);
        if (isUsed(resource)) copies.used(resource, 100);
        else copies.evicted(resource);
      }
      return copies.trustIn('demand');
    };
    expect(trustAfter(() => false)).toBeLessThan(0.03);
    expect(trustAfter((resource) => resource % 5 < 3)).toBeCloseTo(1, 1);
  });

  const order = { kind: 'demand', reporter: 0, chance: 0.5 } as const;

  it('judges a replica for demand when it is used or evicted, and not while it waits', () => {
    const copies = new ReplicationAccounts();
    for (let resource = 0; resource < 500; resource += 1) copies.add(resource, order, 100, 0);
    expect(copies.trustIn('demand')).toBe(1);
    copies.evicted(0);
    expect(copies.trustIn('demand')).toBeLessThan(1);
  });

  it('lowers trust when most replicas stay unused, and raises it when most are used', () => {
    const copies = new ReplicationAccounts();
    const copy = (usedOfTen: number) => {
      for (let i = 0; i < 1_000; i += 1) {
        copies.add(i, { ...order, kind: 'companions' }, 100, 0);
        if (i % 10 < usedOfTen) copies.used(i, 100);
      }
    };
    copy(3);
    expect(copies.trustIn('companions')).toBe(0.01);
    copy(8);
    expect(copies.trustIn('companions')).toBeGreaterThan(0.9);
  });

  it('counts bytes as used, evicted or waiting, by the size that arrived', () => {
    const copies = new ReplicationAccounts();
    for (const resource of [1, 2, 3, 4]) copies.add(resource, order, 0, 0);
    for (const resource of [1, 2, 3]) copies.arrived(resource, 100, 0);
    copies.used(1, 100);
    copies.evicted(2);
    copies.cancelled(4);
    expect(copies.outcomeOf('demand')).toMatchObject({
      copies: 3,
      bytes: 300,
      usedBytes: 100,
      evictedBytes: 100,
    });
    expect(copies.unusedBytes('demand')).toBe(100);
  });

  it('restores the trust when a replication fails', () => {
    const copies = new ReplicationAccounts();
    copies.add(1, { ...order, kind: 'companions' }, 100, 0);
    copies.cancelled(1);
    expect(copies.trustIn('companions')).toBeCloseTo(1, 10);
  });
});

describe('FetchTimes', () => {
  const site = 'www' as SiteId;

  it('soon forgets the handshake of the first response', () => {
    const times = new FetchTimes();
    for (const ms of [200, 100, 100, 100]) times.firstByte(site, ms);
    expect(times.origin(site).firstByteMs).toBeCloseTo(112.5);
    expect(times.of('img' as SiteId)).toEqual({});
  });

  it('learns the round trip of an origin from short bodies, and its rate from long ones', () => {
    const times = new FetchTimes();
    times.firstByte(site, 500);
    times.transfer(site, 1_000, 900);
    expect(times.origin(site).roundTripMs).toBe(500);
    times.transfer(site, 100_000, 40);
    times.transfer(site, MIB, 6 * 20 + MIB / 1_000);
    expect(times.origin(site)).toMatchObject({
      firstByteMs: 500,
      roundTripMs: 20,
      byteMs: expect.closeTo(0.001, 6),
    });
  });

  it('takes a failing origin to be slow, until it responds again', () => {
    const times = new FetchTimes();
    times.firstByte(site, 50);
    times.isFailing = () => true;
    expect(times.origin(site).firstByteMs).toBeGreaterThan(5_000);
    times.isFailing = () => false;
    expect(times.origin(site).firstByteMs).toBe(50);
  });

  it('finds the nearest PoP by its pings', () => {
    const times = new FetchTimes();
    times.roundTripTo = Number;
    expect(times.nearest(['90', '40', '70'] as PopId[])?.roundTripMs).toBe(40);
    expect(times.nearest([])).toBeUndefined();
  });
});

describe('RateWeights', () => {
  it('learns the weight of an accurate rate despite one faulty PoP of four', () => {
    const pops = Array.from({ length: 4 }, () => new RateWeights());
    const rates = new Float64Array(RATES);
    rates[0] = 0.01;
    for (let i = 0; i < 2_000; i += 1) for (const pop of pops) pop.check(rates, 36, 3_600);
    const honest = weightsOf(pops.map(({ sums }) => sums))[0] ?? 0;
    expect(honest).toBeCloseTo(1, 1);
    pops[3]?.sums.actual.fill(1e9);
    expect(weightsOf(pops.map(({ sums }) => sums))[0]).toBeCloseTo(honest, 1);
  });
});

describe('ResourceNumbers', () => {
  it('reuses the number of the least recently used resource', () => {
    const forgotten: number[] = [];
    const numbers = new ResourceNumbers(2, (number) => void forgotten.push(number));
    const keyOf = (digit: string) => digit.repeat(32) as Key16;
    expect(['a', 'c', 'a', 'e'].map((digit) => numbers.use(keyOf(digit)))).toEqual([0, 1, 0, 1]);
    expect(forgotten).toEqual([1]);
    expect([numbers.find(keyOf('c')), numbers.withTag(0xcccccccc), numbers.withTag(0xaaaaaaaa)]).toEqual([
      undefined,
      undefined,
      0,
    ]);
    expect([...numbers.recent()].map((number) => numbers.keyOf(number))).toEqual([keyOf('a'), keyOf('e')]);
  });

  it('lets keys that collide displace only each other', () => {
    const numbers = new ResourceNumbers(1_000, () => undefined);
    const other = 'f'.repeat(32) as Key16;
    numbers.use(other);
    for (let key = 0; key < 2_000; key += 1) numbers.use(key.toString(16).padStart(32, '0') as Key16);
    expect([numbers.find(other), numbers.size]).toEqual([0, 257]);
  });
});

describe('Trends', () => {
  const [LEADER, OTHER] = [2, 3];

  function request(utility: Utility, resource: number, client: number, now: number) {
    utility.count(resource, now);
    utility.visit(resource, client, now);
  }

  it('reports a new resource at its second client, and then what else such a crowd requests', () => {
    const { utility } = createUtility();
    request(utility, 1, 100, 1_000);
    request(utility, 1, 100, 1_001);
    request(utility, 2, 101, 1_000);
    request(utility, 2, 102, 1_030);
    expect(utility.trends.takeRisen()).toEqual([]);

    request(utility, 3, 103, 1_040);
    request(utility, 3, 104, 1_041);
    request(utility, 3, 105, 1_042);
    request(utility, 4, 105, 1_043);
    request(utility, 5, 106, 1_043);
    expect(utility.trends.takeRisen()).toEqual([3, 4]);
    request(utility, 3, 107, 1_060);
    request(utility, 3, 108, 1_061);
    expect(utility.trends.takeRisen()).toEqual([]);
  });

  it('replicates what rises at a PoP only if clients here have followed its reports', () => {
    const { utility } = createUtility();
    expect(utility.rising(0, LEADER, 990)).toBeUndefined();
    for (let resource = 1; resource <= 10; resource += 1) {
      utility.rising(resource, LEADER, 1_000 + resource);
      utility.rising(20 + resource, OTHER, 1_000 + resource);
      request(utility, resource, resource, 1_001 + resource);
    }
    expect(utility.rising(50, LEADER, 1_020)?.chance).toBeGreaterThan(0.6);
    expect(utility.rising(51, OTHER, 1_020)).toBeUndefined();
    // The replica outranks what was requested once, but only while its crowd is expected.
    expect(utility.utility(50, 1_025)).toBeGreaterThan(utility.utility(1, 1_025));
    expect(utility.utility(50, 1_040)).toBeLessThan(utility.utility(1, 1_040));
  });

  it('gives a PoP no credit for reporting what is popular here anyway', () => {
    const { utility } = createUtility();
    for (let resource = 1; resource <= 10; resource += 1) {
      request(utility, resource, 1, 1_000);
      utility.rising(resource, OTHER, 1_020);
      request(utility, resource, 2, 1_021);
    }
    expect(utility.rising(50, OTHER, 1_022)).toBeUndefined();
  });
});
