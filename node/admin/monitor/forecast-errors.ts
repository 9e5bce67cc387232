import type { AccuracyRow, StepAccuracy } from '../../../forecasting/demand/accuracy.ts';
import type { RegionTotals } from '../../../forecasting/planner/totals.ts';
import type { Overview } from '../rpc/methods/overview.ts';

/** Sums the errors of all models: for the horizon, or for the next window until a horizon has passed. */
export function forecastErrors(
  rows: readonly AccuracyRow[],
  horizonMs: number,
  windowMs: number,
): Pick<Overview['forecasts'], 'aheadMs' | 'errors'> {
  const all = rows.flatMap(({ region, steps }) => steps.map((step) => ({ ...step, region })));
  const hasHorizon = all.some(({ step, sums }) => step === 'horizon' && sums.actual > 0);
  const steps = all.filter(({ step }) => step === (hasHorizon ? 'horizon' : 'next'));
  const regions = [...Map.groupBy(steps, ({ region }) => region)].sort(([a], [b]) => a.localeCompare(b));
  return {
    aheadMs: Math.round(hasHorizon ? horizonMs : windowMs),
    errors: [...combine(null, steps), ...regions.flatMap(([region, own]) => combine(region, own))],
  };
}

function combine(region: string | null, steps: readonly StepAccuracy[]): Overview['forecasts']['errors'] {
  const total = (name: keyof StepAccuracy['sums']) => steps.reduce((sum, { sums }) => sum + sums[name], 0);
  if (total('actual') === 0) return [];
  const error = total('absolute') / total('actual');
  // Only series with a previous value can be repeated, so their ratio is applied to all.
  return [
    { region, error, naiveError: total('scaled') > 0 ? (error * total('naive')) / total('scaled') : null },
  ];
}

/** Adds the errors to the totals of a region. Returns nothing before a forecast has met a request. */
export function scoredTotals({ region, actual, expected }: RegionTotals): Overview['forecasts']['totals'] {
  const errorOf = (forecast: (step: number) => number) =>
    actual.reduce((sum, value, step) => (step > 0 ? sum + Math.abs(forecast(step) - value) : sum), 0);
  const requests = errorOf(() => 0);
  if (requests === 0) return [];
  const [error, naiveError] = [
    errorOf((step) => expected[step] ?? 0) / requests,
    errorOf((step) => actual[step - 1] ?? 0) / requests,
  ];
  return [{ region, actual: [...actual], expected: [...expected], error, naiveError }];
}
