import { describe, expect, it } from 'vitest';
import { ClassProfiles, ShortSeries } from '../../../forecasting/cold-start/class-profiles.ts';
import { forecastDemand } from '../../../forecasting/demand/forecast.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { History } from '../../../protocol/demand/history.ts';
import type { Summary } from '../../../protocol/demand/summary.ts';

const eu = 'eu' as RegionId;
const us = 'us' as RegionId;
const HOUR = 3_600_000;
const START = 100 * HOUR;
const WINDOW = 600_000;
const key = (n: number) => n.toString(16).padStart(32, '0') as Key16;

interface Requested {
  readonly n: number;
  readonly region: RegionId;
  readonly count: number;
  readonly kind?: number;
  readonly group?: number;
}

let sequence = 0;
function fold(history: History, from: number, asked: readonly Requested[]): void {
  const summary: Summary = {
    pop: 'a' as PopId,
    sequence: ++sequence,
    from,
    to: from + WINDOW,
    requests: 0,
    bytes: 0,
    tail: { requests: 0, bytes: 0 },
    capacities: { storageBudgetMiB: 1, storageFreeMiB: 1, fillKiBps: 1, load: 0, state: 'up' },
    resources: asked.map(({ n, region, count, kind = 1, group = 1 }) => ({
      key16: key(n),
      site: 's' as SiteId,
      size: 10,
      kind,
      group,
      clients: [0, 0] as const,
      regions: [{ region, count, bytes: 0 }],
    })),
    rateSums: [],
    coRequested: [],
  };
  history.add(summary);
}

/** Ten hours of history in Europe: six requests per hour for each image (kind 2, group 7), few for pages. */
function taught(): { history: History; now: number } {
  const history = new History();
  for (let w = 0; w < 60; w += 1) {
    const images = Array.from({ length: 20 }, (_, n) => ({ n, region: eu, count: 1, kind: 2, group: 7 }));
    const pages = Array.from({ length: 20 }, (_, n) => ({ n: 100 + n, region: eu, count: 1 }));
    fold(history, START + w * WINDOW, [...images, ...(w % 30 === 0 ? pages : [])]);
  }
  return { history, now: START + 60 * WINDOW };
}

describe('ClassProfiles', () => {
  it('estimates rates by kind and directory, and shrinks unknown classes toward the mean', () => {
    const { history, now } = taught();
    const profiles = new ClassProfiles(history.resources(), now);
    const rate = (kind: number, group: number, region = eu) =>
      profiles.rate({ site: 's' as SiteId, kind, group }, region) * HOUR;
    expect(rate(2, 7)).toBeGreaterThan(5);
    expect(rate(2, 7)).toBeLessThan(6.5);
    expect(rate(1, 1)).toBeLessThan(0.5);
    const unknown = rate(9, 99);
    expect(unknown).toBeGreaterThan(rate(1, 1));
    expect(unknown).toBeLessThan(rate(2, 7));
    expect(rate(9, 99, us)).toBeCloseTo(unknown, 0);
    const prior = profiles.prior({ site: 's' as SiteId, kind: 2, group: 7 }, eu);
    expect(prior.overMs).toBeGreaterThan(0);
    expect((prior.requests * HOUR) / prior.overMs).toBeCloseTo(rate(2, 7));
  });

  it('returns a prior of zero for an empty history', () => {
    const profiles = new ClassProfiles([], START);
    expect(profiles.prior({ site: 's' as SiteId, kind: 2, group: 7 }, eu).requests).toBe(0);
  });
});

describe('ShortSeries', () => {
  it('forecasts a new resource with the prior of its class', () => {
    const { history, now } = taught();
    const cold = new ShortSeries(history);
    // Two new resources have five requests each. The first is an image in the known directory.
    fold(history, now, [
      { n: 200, region: eu, count: 5, kind: 2, group: 7 },
      { n: 201, region: eu, count: 5, kind: 1, group: 1 },
    ]);
    const later = now + WINDOW;
    const series = cold.series(later, 10);
    expect(series.map(({ id }) => id)).toEqual([key(200) + eu, key(201) + eu]);
    const request = { now: later, windowMs: 30_000, horizonMs: 2 * HOUR, level: 0.9 };
    const [image, page] = series.map((one) => forecastDemand(one, request));
    expect(image!.mean).toBeGreaterThan(1.3 * page!.mean);
    expect(cold.series(later, 1)).toHaveLength(1);
    expect(cold.series(later, 10, (key16) => key16 === key(201)).map(({ id }) => id)).toEqual([
      key(201) + eu,
    ]);
    // A day later, the series no longer count as short.
    expect(cold.series(later + 24 * HOUR, 10)).toEqual([]);
  });
});
