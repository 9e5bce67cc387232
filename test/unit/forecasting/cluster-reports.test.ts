import { describe, expect, it } from 'vitest';
import { RecentDemand } from '../../../forecasting/demand/recent.ts';
import { ClusterReports } from '../../../forecasting/planner/cluster-reports.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { History } from '../../../protocol/demand/history.ts';
import type { Summary } from '../../../protocol/demand/summary.ts';

const REGIONS = ['asia', 'eu'] as RegionId[];
const WINDOW = 30_000;
const key = (n: number) => n.toString(16).padStart(32, '0') as Key16;

/** The window of a PoP, with the requests for the resources 0, 1, … */
const summaryOf = (
  pop: number,
  from: number,
  counts: readonly number[],
  to = from + WINDOW,
  region = REGIONS[pop % 2]!,
): Summary => ({
  pop: `pop-${pop}` as PopId,
  sequence: from + 1,
  from,
  to,
  requests: 0,
  bytes: 0,
  tail: { requests: 0, bytes: 0 },
  capacities: { storageBudgetMiB: 100, storageFreeMiB: 100, fillKiBps: 1_000, load: 0, state: 'up' },
  resources: counts.map((count, n) => ({
    key16: key(n),
    site: 'site' as SiteId,
    size: 2_048,
    kind: 1,
    group: 0,
    clients: [1, 0] as const,
    regions: [{ region, count, bytes: 0 }],
  })),
  rateSums: [],
  coRequested: [],
});

describe('RecentDemand', () => {
  it('adds up the requests of all PoPs in a window, in thousandths', () => {
    const recent = new RecentDemand();
    recent.add(summaryOf(0, 0, [5, 7]));
    recent.add(summaryOf(1, 0, [2]));
    recent.add(summaryOf(0, WINDOW, [1], 2 * WINDOW, REGIONS[1]));
    expect(recent.observed(key(0), REGIONS[0]!, 0, WINDOW)).toBe(5_000);
    expect(recent.observed(key(0), REGIONS[1]!, 0, WINDOW)).toBe(2_000);
    expect(recent.observed(key(1), REGIONS[0]!, 0, WINDOW)).toBe(7_000);
    expect(recent.observed(key(1), REGIONS[1]!, 0, WINDOW)).toBe(0);
    expect(recent.observed(key(0), REGIONS[1]!, 0, 2 * WINDOW)).toBe(3_000);
  });

  it('counts a misaligned window in proportion to its overlap', () => {
    const recent = new RecentDemand();
    recent.add(summaryOf(0, 10_000, [30]));
    expect(recent.observed(key(0), REGIONS[0]!, 0, WINDOW)).toBe(20_000);
    expect(recent.observed(key(0), REGIONS[0]!, WINDOW, WINDOW)).toBe(10_000);
    recent.add(summaryOf(0, 40_000, [60]));
    expect(recent.observed(key(0), REGIONS[0]!, WINDOW, WINDOW)).toBe(50_000);
    // A window of length 0 is ignored.
    recent.add(summaryOf(0, 70_000, [9], 70_000));
    expect(recent.observed(key(0), REGIONS[0]!, 2 * WINDOW, WINDOW)).toBe(20_000);
  });

  it('forgets after six windows, and is bounded', () => {
    const recent = new RecentDemand();
    recent.add(summaryOf(0, 0, [5]));
    recent.forget(6 * WINDOW, WINDOW);
    expect(recent.observed(key(0), REGIONS[0]!, 0, WINDOW)).toBe(5_000);
    recent.forget(7 * WINDOW, WINDOW);
    expect(recent.observed(key(0), REGIONS[0]!, 0, WINDOW)).toBe(0);
    const many = Array.from({ length: 60_000 }, () => 1);
    for (let w = 0; w < 6; w += 1) recent.add(summaryOf(0, w * WINDOW, many));
    expect(recent.size).toBe(240_000);
    expect(recent.observed(key(1), REGIONS[0]!, WINDOW, WINDOW)).toBe(0);
    expect(recent.observed(key(1), REGIONS[0]!, 5 * WINDOW, WINDOW)).toBe(1_000);
  });
});

describe('ClusterReports', () => {
  const INVENTED = key(1);
  const REAL = key(0);

  /** Five PoPs with 1,000 requests for a resource each. The last one also claims a million for another. */
  function reported() {
    const history = new History();
    const reports = new ClusterReports();
    for (let pop = 0; pop < 5; pop += 1) {
      const summary = summaryOf(pop, 0, pop === 4 ? [1_000, 1_000_000] : [1_000]);
      history.add(summary);
      reports.add(summary, 5);
    }
    return { reports, shareOf: (key16: Key16) => reports.shareOf(history.get(key16)) };
  }

  it('counts the requests of a PoP only up to the volume that an honest PoP reports', () => {
    const { reports, shareOf } = reported();
    expect(1_000_000 * shareOf(INVENTED)).toBeLessThan(1_001);
    expect(shareOf(REAL)).toBeGreaterThan(0.79);
    expect(reports.observed(INVENTED, REGIONS[0]!, 0, WINDOW)).toBeLessThan(1_001_000);
    expect(reports.observed(REAL, REGIONS[1]!, 0, WINDOW)).toBe(2_000_000);
  });

  it('counts all requests of a resource that has only been announced or signalled', () => {
    expect(reported().shareOf(key(9))).toBe(1);
  });

  it('counts up to 1,000 requests of the only PoP that has clients', () => {
    const history = new History();
    const reports = new ClusterReports();
    const fold = (pop: number, from: number, count: number) => {
      const summary = summaryOf(pop, from, [count]);
      history.add(summary);
      reports.add(summary, 5);
    };
    for (let pop = 1; pop < 5; pop += 1) fold(pop, 0, 0);
    fold(0, 0, 1_000);
    expect(reports.shareOf(history.get(REAL))).toBe(1);
    fold(0, WINDOW, 9_000);
    expect(10_000 * reports.shareOf(history.get(REAL))).toBeCloseTo(1_000, -1);
  });

  it('counts every request in a cluster that tolerates no faulty PoP', () => {
    const history = new History();
    const reports = new ClusterReports();
    for (const [pop, count] of [10, 1_000_000].entries()) {
      const summary = summaryOf(pop, 0, [count]);
      history.add(summary);
      reports.add(summary, 2);
    }
    expect(reports.shareOf(history.get(REAL))).toBe(1);
  });

  it('treats a PoP as sick after six windows without a summary', () => {
    const { reports } = reported();
    const members = [0, 9].map((n) => ({ id: `pop-${n}` as PopId, name: `${n}`, region: REGIONS[0]! }));
    const stateAt = (now: number) => reports.pops(members, now).map(({ capacities }) => capacities.state);
    expect(stateAt(7 * WINDOW)).toEqual(['up']);
    expect(stateAt(7 * WINDOW + 1)).toEqual(['sick']);
  });
});
