import { valueAt } from '../models/vectors.ts';
import { LEVEL_STEPS, noiseAt, withoutOutliers } from './outliers.ts';

/** The part of a series that still describes it. */
export interface Stretch {
  /** The values since the first request or the last change of level, with usual values in place of outliers. */
  readonly values: Float64Array;
  /** Levels that were left out but may return: recent outliers, and the level before a recent change. */
  readonly alternatives: readonly number[];
}

/** Number of steps after which the previous level is no longer an alternative. */
const SETTLED_STEPS = 24;
/** Minimum number of values that show the usual range. */
const RANGE_STEPS = 8;
/** A value is unusual if it is this many widths outside the range of all earlier values. */
const WIDTHS = 2;
/** Maximum count that is taken for stray requests if it is the only one. */
const STRAY_MOST = 5;

/** Finds the stretch of a series without gaps. `seasons`: ascending. */
export function currentStretch(series: Float64Array, seasons: readonly number[]): Stretch {
  const demand = series.subarray(startOfDemand(series));
  const start = startOfLevel(demand, seasons);
  const actual = demand.subarray(start);
  const values = withoutOutliers(actual, seasons);
  const recent = values.subarray(-LEVEL_STEPS);
  const alternatives = [...actual.subarray(-LEVEL_STEPS)].filter((value, at) => value !== recent[at]);
  if (start > 0 && actual.length < SETTLED_STEPS) alternatives.push(valueAt(demand, start - 1));
  return { values, alternatives };
}

/** Returns the index from which all values are far above or below the earlier ones, or 0. */
function startOfLevel(values: Float64Array, seasons: readonly number[]): number {
  const n = values.length;
  const known = Math.max(RANGE_STEPS, seasons.find((length) => 1.5 * length <= n) ?? 1);
  const usual = new UsualRange(values.every(Number.isInteger));
  for (let from = 0, to = 1; from < n; from = to++) {
    const side = from < known ? 0 : usual.side(valueAt(values, from), 1);
    if (side !== 0) {
      while (to < n && usual.side(valueAt(values, to), 0.5) === side) to++;
      if (to - from < LEVEL_STEPS) continue;
      if (to === n) return from + startOfLevel(values.subarray(from), seasons);
    }
    for (let at = from; at < to; at++) usual.add(valueAt(values, at));
  }
  return 0;
}

/**
 * Returns the index of the first request. If steady demand follows a pause that takes most of the series, it begins
 * there. Zeros at the start are kept if the rest is intermittent too, because they then show how rare requests are.
 */
function startOfDemand(values: Float64Array): number {
  let requests = 0;
  for (let start = values.length - 1; start > 0;) {
    let previous = start - 1;
    while (values[previous] === 0) previous--;
    if (values[start] !== 0) requests++;
    const pause = start - 1 - previous;
    const isSteady =
      (requests > 1 || valueAt(values, start) > STRAY_MOST) && 3 * requests >= values.length - start;
    if (isSteady && (previous < 0 || (requests >= LEVEL_STEPS && 2 * pause > values.length))) return start;
    start = previous;
  }
  return 0;
}

/** The range of the usual values so far. */
class UsualRange {
  readonly #isCounts: boolean;
  #low = Number.POSITIVE_INFINITY;
  #high = 0;

  constructor(isCounts: boolean) {
    this.#isCounts = isCounts;
  }

  add(value: number): void {
    this.#low = Math.min(this.#low, value);
    this.#high = Math.max(this.#high, value);
  }

  /** Returns 1 above the range, −1 below it, and 0 within `share` of the margin around it. */
  side(value: number, share: number): number {
    if (value >= this.#low && value <= this.#high) return 0;
    const noise = 2 * noiseAt(this.#high, this.#isCounts);
    const margin = share * WIDTHS * Math.max(this.#high - this.#low, noise);
    if (value > this.#high + margin) return 1;
    // A wide range has no room for the margin below it, so a fall to a quarter counts too.
    return value < this.#low - margin || (value < this.#low / 4 && this.#low > noise) ? -1 : 0;
  }
}
