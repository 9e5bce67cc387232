import { describe, expect, it } from 'vitest';
import type { Key16, PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import {
  DEMAND_PROTOCOL,
  type LearnedDemand,
  medianDemand,
} from '../../../protocol/placement/demand-transfer.ts';
import { concurrencyOf, OriginPace } from '../../../protocol/placement/origin-pace.ts';
import { PopSizes } from '../../../protocol/placement/pop-sizes.ts';
import { RATES } from '../../../protocol/placement/rate-weights.ts';
import { ReplicaUtility } from '../../../protocol/placement/replica-utility.ts';

const START = Date.UTC(2026, 0, 5);
const HOUR_MS = 3_600_000;
const SITE = 'www' as SiteId;
const key = (n: number) => n.toString(16).padStart(32, '0') as Key16;

function createUtility(holders: readonly { pop: PopId }[] = [], originPriceOf = () => 0) {
  const policy = { isTarget: () => true, prefetches: () => true, originPriceOf };
  const stored = { budgetBytes: 1e6, has: () => false, random: () => undefined };
  return new ReplicaUtility('self' as PopId, stored, { holders: () => holders }, 100, policy);
}

function request(utility: ReplicaUtility, n: number, count: number, at = START, size = 1_000): void {
  const seen = { key16: key(n), site: SITE, region: 'eu' as RegionId, bytes: size, size, at, count };
  utility.request([{ ...seen, clientPrefix: n, shareable: true }]);
}

function purge(utility: ReplicaUtility, numbers: readonly number[], at = START + 1) {
  for (const n of numbers) utility.warming.purged(key(n), at);
  return utility.warming.choose('purge', new Map(numbers.map((n) => [key(n), 0])), at);
}

/** It expects no more than the counts do. */
const forecastOf = (n: number) => [{ key16: key(n), site: SITE, size: 1_000, rate: 0.002 }];

describe('A handover', () => {
  const FILES = Array.from({ length: 40 }, (_, n) => n + 1);
  const OTHERS = FILES.map((n) => n + 50);
  function visit(utility: ReplicaUtility, clientPrefix: number, files: readonly number[], pauseMs = 0): void {
    const seen = { site: SITE, region: 'eu' as RegionId, bytes: 1_000, size: 1_000, shareable: true };
    for (const n of files)
      utility.request([{ ...seen, key16: key(n), clientPrefix, at: START + n * pauseMs }]);
  }
  const servedBy = ({ warming }: ReplicaUtility) =>
    warming
      .served(() => true, START + HOUR_MS)
      .map(({ key16 }) => key16)
      .sort();

  it.each([0, 10_000])('leaves out the files of two crawlers that pause for %i ms', (pauseMs) => {
    const utility = createUtility();
    visit(utility, 901, FILES, pauseMs);
    visit(utility, 902, OTHERS, pauseMs);
    expect(servedBy(utility)).toEqual([]);
  });

  it('has a swept file that a visitor has requested before or after the crawler', () => {
    const utility = createUtility();
    request(utility, 1, 1);
    visit(utility, 901, FILES);
    request(utility, 2, 1);
    expect(servedBy(utility)).toEqual([key(1), key(2)]);
  });

  it('has the single requests of visitors, and the repeated ones of a proxy', () => {
    const utility = createUtility();
    for (const n of FILES) request(utility, n, 1);
    visit(utility, 901, [...OTHERS, ...OTHERS]);
    expect(servedBy(utility)).toEqual([...FILES, ...OTHERS].map(key));
  });

  it('copies into a full store only what may be requested before it is evicted', () => {
    const served = [1 / 60, 1 / 3_600].map((rate, n) => ({ key16: key(n), site: SITE, size: 1_000, rate }));
    const copiedBy = ({ warming }: ReplicaUtility) =>
      warming.inherit(served, START).map(({ key16 }) => key16);
    const [roomy, full] = [
      createUtility([{ pop: 'other' as PopId }]),
      createUtility([{ pop: 'other' as PopId }]),
    ];
    full.eviction.evicted({ tag: 1, bytes: 1_000, uses: 1, idleMs: 120_000 }, START);
    expect(copiedBy(roomy)).toEqual([key(0), key(1)]);
    expect(copiedBy(full)).toEqual([key(0)]);
  });
});

describe('Warming after a purge', () => {
  it('takes the likely resources, the most valuable first', () => {
    const utility = createUtility();
    request(utility, 1, 1, START - 48 * HOUR_MS);
    request(utility, 2, 3);
    request(utility, 3, 30);
    expect(purge(utility, [1, 2, 3, 4]).map(({ key16 }) => key16)).toEqual([key(3), key(2)]);
  });

  it('leaves a fifth of the storage to the clients', () => {
    const utility = createUtility();
    const numbers = [1, 2, 3, 4, 5, 6, 7, 8, 9];
    for (const n of numbers) request(utility, n, 50, START, 110_000);
    expect(purge(utility, numbers)).toHaveLength(7);
  });

  it('obeys the price of the origin', () => {
    let price = 0;
    const utility = createUtility([], () => price);
    request(utility, 1, 1, START, 100_000);
    expect(purge(utility, [1])).toHaveLength(1);
    price = 60_000;
    expect(purge(utility, [1])).toEqual([]);
  });

  it('pauses after three unused replicas until the next request, and changes no trust', () => {
    const utility = createUtility();
    request(utility, 1, 30);
    const trust = () => utility.copies.map((account) => account.trust);
    const before = trust();
    const warm = () =>
      purge(utility, [1]).map((order) => {
        utility.warm(order, START + 1);
        return utility.copied(key(1), 1_000, START + 1);
      }).length;
    expect([warm(), warm(), warm(), warm(), warm()]).toEqual([1, 1, 1, 0, 0]);
    request(utility, 1, 1);
    expect(warm()).toBe(1);
    expect(trust()).toEqual(before);
  });

  it('is the only way from the origin: a forecast brings a purged resource back only from a peer', () => {
    const [alone, withHolder] = [[], [{ pop: 'other' as PopId }]].map((holders) => {
      const utility = createUtility(holders);
      request(utility, 1, 30);
      purge(utility, [1]);
      return utility.expect(forecastOf(1), 2 * HOUR_MS, START + 1_000);
    });
    expect(alone).toEqual([]);
    expect(withHolder).toMatchObject([{ kind: 'demand' }]);
  });

  it('keeps demand from before a wide purge away from the origin for a while', () => {
    const utility = createUtility();
    request(utility, 1, 30);
    utility.warming.purgedMany(SITE, START);
    expect(utility.expect(forecastOf(1), 2 * HOUR_MS, START + 1_000)).toEqual([]);
    expect(utility.expect(forecastOf(1), 2 * HOUR_MS, START + HOUR_MS)).toHaveLength(1);
  });
});

describe('The pace of warming', () => {
  const atFullPace = () => {
    const pace = new OriginPace();
    pace.beginWarming(100);
    for (let response = 0; response < 20; response += 1) pace.warmed(120, 0);
    return pace;
  };

  it('starts with one request, and shares a few among the PoPs', () => {
    expect(new OriginPace().warmingConcurrency(1)).toBe(1);
    expect([1, 5, 300].map((pops) => atFullPace().warmingConcurrency(pops))).toEqual([4, 2, 1]);
    expect(concurrencyOf(3)).toBe(3);
  });

  it('rests for as long as a slow response took', () => {
    const pace = atFullPace();
    pace.warmed(900, 5_000);
    expect([pace.warmingConcurrency(1), pace.warmingResumesAt]).toEqual([1, 5_900]);
  });

  it('doubles its pause up to a minute, and counts concurrent failures once', () => {
    const pace = atFullPace();
    const pauses = Array.from({ length: 8 }, () => {
      const now = pace.warmingResumesAt;
      pace.warmingFailed(now);
      pace.warmingFailed(now);
      return (pace.warmingResumesAt - now) / 1000;
    });
    expect(pauses).toEqual([1, 2, 4, 8, 16, 32, 60, 60]);
    expect(pace.warmingConcurrency(1)).toBe(1);
  });

  it('obeys Retry-After', () => {
    const pace = atFullPace();
    pace.responded(429, 20_000, 0);
    expect(pace.warmingResumesAt).toBe(20_000);
  });
});

describe('The demand for a new PoP', () => {
  const reply = (weight: number, ...counts: (readonly [n: number, count: number])[]): LearnedDemand => ({
    weights: new Array(RATES).fill(weight),
    resources: counts.map(([n, count]) => ({
      key16: key(n),
      size: 9,
      silence: 5,
      counts: [0, 0, count, count],
    })),
  });

  it('is the median, whatever a minority invents or repeats', () => {
    const liar = reply(1e6, [1, 1e9], [2, 1e9], [2, 1e9]);
    expect(medianDemand([liar, reply(0.1, [1, 5]), reply(0.2, [1, 7])])).toEqual(reply(0.2, [1, 7]));
    expect(medianDemand([liar, reply(0.1, [1, 5])])).toEqual(reply(0.1, [1, 5]));
  });

  it('does not count peers that are new too', () => {
    expect(medianDemand([reply(1), reply(1), reply(0.1, [1, 5])])).toEqual(reply(0.1, [1, 5]));
  });

  it('crosses the wire, except for sites that do not allow the PoP', () => {
    const old = createUtility();
    request(old, 1, 3);
    request(old, 2, 30);
    expect(old.warming.demand(() => false, START).resources).toEqual([]);
    const { encode, decode } = DEMAND_PROTOCOL.reply;
    const fresh = createUtility([{ pop: 'old' as PopId }]);
    fresh.warming.learn(decode(encode(old.warming.demand(() => true, START))), 2, START);
    const orders = fresh.warming.choose('join', new Map([1, 2].map((n) => [key(n), 0])), START);
    expect(orders).toMatchObject([2, 1].map((n) => ({ key16: key(n), size: 1_000 })));
  });
});

describe('PopSizes', () => {
  it('compares a PoP with the mean of the others, within limits, once it has had clients', () => {
    const sizes = new PopSizes();
    for (const [pop, requests] of [4_000, 1_850, 100, 50].entries()) sizes.add(pop, requests, 0);
    expect([0, 2, 3].map((pop) => sizes.relativeSize(pop, 3))).toEqual([6, 1 / 8, 1]);
  });

  it('forgets within days', () => {
    const sizes = new PopSizes();
    sizes.add(0, 10_000, 0);
    for (const pop of [0, 1]) sizes.add(pop, 1_000, 7 * 86_400);
    expect(sizes.relativeSize(0, 1)).toBeCloseTo(1, 1);
  });
});
