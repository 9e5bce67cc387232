import { valueAt } from '../models/vectors.ts';

/** Quantile of the absolute deviations from the seasonal medians that counts as the usual deviation. */
const USUAL_QUANTILE = 0.9;
/** Outliers begin with a jump from at most `CALM` to more than `EXTREME` usual deviations. Steady growth has none. */
const CALM = 2;
const EXTREME = 8;
/** Minimum number of values for a median. */
const MEDIAN_LEAST = 3;
/** Minimum number of unusual steps at the end of a series that count as a new level. Fewer are outliers. */
export const LEVEL_STEPS = 6;

/** The least deviation to expect at a level, even if the values were constant so far. Counts vary by their square root. */
export const noiseAt = (level: number, isCounts: boolean): number =>
  Math.max(0.02 * level, isCounts ? Math.sqrt(level + 1) : 0);

/**
 * Returns the series with usual values in place of spikes and dips, so that models do not repeat them (a Hampel filter on
 * seasonal medians). Keeps those that recur after a season, and those of intermittent demand. `seasons`: ascending.
 */
export function withoutOutliers(values: Float64Array, seasons: readonly number[]): Float64Array {
  const n = values.length;
  const out = values.slice();
  if (n <= MEDIAN_LEAST || 2 * values.filter((value) => value === 0).length > n) return out;
  const season = seasons.find((length) => MEDIAN_LEAST * length <= n) ?? 1;
  const medians = new Float64Array(season).map((_, phase) => {
    const samePhase = new Float64Array(Math.ceil((n - phase) / season));
    return rank(
      samePhase.map((_, i) => valueAt(values, phase + i * season)),
      0.5,
    );
  });
  const deviations = values.map((value, at) => value - valueAt(medians, at % season));
  const usual = rank(deviations.map(Math.abs), USUAL_QUANTILE);
  const isCounts = values.every(Number.isInteger);
  const score = (at: number) =>
    at < 0 || at >= n
      ? 0
      : Math.abs(valueAt(deviations, at)) / Math.max(usual, noiseAt(valueAt(medians, at % season), isCounts));
  for (let at = 0; at < n; at++) {
    if (!(score(at) > EXTREME) || score(at - 1) > CALM) continue;
    if (seasons.some((length) => Math.max(score(at - length), score(at + length)) > score(at) / 2)) continue;
    let end = at;
    while (score(end) > CALM) end++;
    if (end === n && end - at >= LEVEL_STEPS) break;
    const offset = deviations[at - 1] ?? 0;
    for (; at < end; at++) out[at] = Math.max(0, valueAt(medians, at % season) + offset);
  }
  return out;
}

/** Sorts `values`, and returns their quantile `p` without interpolation, which an outlier would distort. */
const rank = (values: Float64Array, p: number): number =>
  valueAt(values.sort(), Math.floor(p * (values.length - 1)));
