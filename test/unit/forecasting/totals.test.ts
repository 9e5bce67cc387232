import { expect, it } from 'vitest';
import { NaiveGuard } from '../../../forecasting/demand/naive-guard.ts';
import { flowsOfTotals, Totals } from '../../../forecasting/planner/totals.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { History } from '../../../protocol/demand/history.ts';
import { isPast, PastWindows } from '../../../protocol/demand/past.ts';
import { isFamily } from '../../../protocol/demand/publication.ts';

const HOUR_MS = 3_600_000;
const START = Date.UTC(2026, 0, 5);
const PLACE = { site: 'www' as SiteId, region: 'eu' as RegionId };

it('proposes a daily peak shortly before it, under keys that no release replicates', () => {
  const proposedAt = (minutesBefore: number) => {
    const totals = new Totals();
    const now = START + 7 * 24 * HOUR_MS - minutesBefore * 60_000;
    for (let hour = 0; hour < 7 * 24; hour += 1) {
      const [from, to] = [START + hour * HOUR_MS, Math.min(now, START + (hour + 1) * HOUR_MS)];
      const requests = ((hour % 24 === 0 ? 500 : 100) * (to - from)) / 1_000;
      totals.add([{ ...PLACE, requests, bytes: 1e5 * requests }], from, to);
    }
    totals.next([], now, 30_000);
    expect(totals.peaks.map(({ key16 }) => isFamily(key16))).toEqual([true, true]);
    const [flow] = flowsOfTotals(
      totals.peaks.map((one) => ({
        ...one,
        sizeClass: 0,
        regions: [{ ...PLACE, expected: one.forecast.mean }],
      })),
    );
    return [flow!.requests / 100, flow!.bytes / 1e7].map(Math.round);
  };
  expect([proposedAt(30), proposedAt(10)]).toEqual([
    [1, 1],
    [5, 5],
  ]);
});

it('repeats the last period while a model loses to that, and returns to the model when it wins', () => {
  const guard = new NaiveGuard();
  const forecast = {
    id: 'a',
    model: 'ses',
    class: 'short',
    next: 50_000,
    mean: 50_000,
    upper: 60_000,
  } as const;
  let now = 0;
  const after = (requests: (period: number) => number) =>
    Array.from({ length: 20 }, (_, period) => {
      guard.count('a', requests(period));
      now += 1;
      return guard.guard([forecast], now, 1)[0];
    }).at(-1);
  expect(after(() => 10)).toMatchObject({ model: 'naive', next: 10_000, mean: 10_000 });
  expect(after((period) => 30 + 40 * (period % 2))).toEqual(forecast);
});

it('files the lines of an old log under their own hours, in any order', () => {
  const [pop, key16, now] = ['a' as PopId, 'ab'.repeat(16) as Key16, START + 4 * HOUR_MS];
  const line = { ...PLACE, key16, bytes: 1, size: 1, clientPrefix: 1, shareable: true, count: 40 };
  const summaries = new PastWindows(pop).summarize(
    [3.5, 0.2, 0.7].map((hours) => ({ ...line, at: START + hours * HOUR_MS })),
  );
  const history = new History();
  for (const summary of summaries) history.count(summary);
  expect(
    history.series(key16, PLACE.region, 'hour', now, history.get(key16)?.regions[0]?.first)?.values,
  ).toEqual([80, 0, 0, 40]);
  const [first] = summaries;
  expect(
    [first!, { ...first!, from: 0 }, { ...first!, pop: 'b' as PopId }].map((one) => isPast(one, pop, now)),
  ).toEqual([true, false, false]);
});
