/** The statistics of the benchmarks. Without values, a mean, median or quantile is NaN. */

export function sum(values: Iterable<number>): number {
  let total = 0;
  for (const value of values) total += value;
  return total;
}

export const mean = (values: readonly number[]): number => sum(values) / values.length;

const sorted = (values: readonly number[]): Float64Array => Float64Array.from(values).sort();

/** Returns the middle value. Of two middle values, it returns the larger one. */
export const median = (values: readonly number[]): number => sorted(values)[values.length >> 1] ?? Number.NaN;

/** Returns the smallest value that at least `share` of the values do not exceed. `share` is above 0, and at most 1. */
export const quantile = (values: readonly number[], share: number): number =>
  sorted(values)[Math.ceil(share * values.length) - 1] ?? Number.NaN;

export const spread = (values: readonly number[]): [low: number, high: number] => [
  Math.min(...values),
  Math.max(...values),
];

/** Rounds a figure for a report. */
export const rounded = (value: number, decimals = 1): number =>
  Math.round(value * 10 ** decimals) / 10 ** decimals;
