import { LEVEL, Outlook } from '../../forecasting/planner/outlook.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../protocol/core/ids.ts';
import { seededRandom } from '../../protocol/core/ports/random.ts';
import { DemandWindow } from '../../protocol/demand/window.ts';

const WINDOW_MS = 10_000;
const SERIES = 10;
const [SITE, REGION] = ['site' as SiteId, 'eu' as RegionId];
const CAPACITIES = { storageBudgetMiB: 1, storageFreeMiB: 1, fillKiBps: 1, load: 0, state: 'up' } as const;

/**
 * The forecasts of a young cluster for the next 10 s, with one request a second for each series, by the age up to which
 * they were made. `error` and `lastWindow` are weighted absolute errors, `bias` is forecast ÷ actual requests.
 */
export function youngForecasts(agesS: readonly number[] = [60, 180, 600, 1_200], runs = 10) {
  const sums = agesS.map((ageS) => ({ ageS, actual: 0, expected: 0, error: 0, lastWindow: 0 }));
  for (let run = 0; run < runs; run += 1) {
    const random = seededRandom(run + 1);
    const start = 1_800_000_000_000 + 370_000 * run;
    const window = new DemandWindow('pop' as PopId, start, 1);
    const outlook = new Outlook();
    const nextSummary = () => {
      for (let request = 0; request < (SERIES * WINDOW_MS) / 1_000; request += 1) {
        const key16 = String(Math.floor(SERIES * random.float())).padStart(32, '0') as Key16;
        const at = window.from;
        window.observe({
          key16,
          site: SITE,
          region: REGION,
          bytes: 1,
          size: 1,
          clientPrefix: 1,
          at,
          shareable: true,
        });
      }
      const summary = window.close(window.from + WINDOW_MS, CAPACITIES);
      const counts = new Map(
        summary.resources.map(({ key16, regions }) => [key16 + REGION, regions[0]?.count]),
      );
      return { summary, counts };
    };
    for (let last = nextSummary(); ;) {
      const now = last.summary.to;
      const sum = sums.find(({ ageS }) => now - start <= 1_000 * ageS);
      if (!sum) break;
      const next = nextSummary();
      outlook.add(last.summary);
      for (const series of outlook.series(now).flatMap((read) => read() ?? [])) {
        const request = { now, windowMs: WINDOW_MS, horizonMs: 7_200_000, level: LEVEL };
        const expected = outlook.forecast(series, request).next / 1_000;
        const actual = next.counts.get(series.id) ?? 0;
        sum.actual += actual;
        sum.expected += expected;
        sum.error += Math.abs(expected - actual);
        sum.lastWindow += Math.abs((last.counts.get(series.id) ?? 0) - actual);
      }
      last = next;
    }
  }
  return sums.map(({ ageS, actual, expected, error, lastWindow }) => ({
    ageS,
    error: error / actual,
    lastWindow: lastWindow / actual,
    bias: expected / actual,
  }));
}
