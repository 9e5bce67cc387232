/** A time series. `values[i]` is that of the step which begins at `startMs + i × stepMs`; NaN if it is missing. */
export interface Series {
  readonly id: string;
  /** Unix ms. */
  readonly startMs: number;
  readonly stepMs: number;
  readonly values: Float64Array | readonly number[];
}

export interface ForecastRequest {
  /** Number of steps to forecast, 1 … `HORIZON_MAX`. */
  readonly horizon: number;
  /** Season lengths in steps, such as 24 and 168 for hours. */
  readonly seasons: readonly number[];
  /** Probability that an actual value is within the interval, such as 0.95. */
  readonly level: number;
}

/** A forecast for each of the next `horizon` steps. `lower` ≤ `mean` ≤ `upper`; none is negative or NaN. */
export interface SeriesForecast {
  readonly id: string;
  /** Names of the models with the highest weights. */
  readonly model: string;
  readonly mean: Float64Array;
  readonly lower: Float64Array;
  readonly upper: Float64Array;
}

/** Maximum number of steps: over a year of hours. */
export const HORIZON_MAX = 10_000;
/** Maximum length of a series, so that one input cannot block a worker for seconds. */
export const VALUES_MAX = 1 << 17;
/** Maximum value for models. The squares of higher ones could overflow. */
export const VALUE_MAX = 1e15;
/** Minimum value. Lower ones count as 0, so that quotients stay finite. */
export const VALUE_MIN = 1e-9;

/** As `withoutGaps`, but also limits the values to the range that models support. */
export function cleaned(
  values: Float64Array | readonly number[],
  season: number,
  limit: number,
): Float64Array {
  const out = withoutGaps(values, season, limit);
  for (let i = 0; i < out.length; i++) {
    const value = out[i] ?? 0;
    out[i] = value < VALUE_MIN ? 0 : Math.min(value, VALUE_MAX);
  }
  return out;
}

/**
 * Returns the last `limit` values. Negative, infinite and missing values are replaced by the value one season before or
 * by the last one.
 */
export function withoutGaps(
  values: Float64Array | readonly number[],
  season: number,
  limit: number,
): Float64Array {
  const out = new Float64Array(Math.min(limit, values.length));
  let last = 0;
  let known = false;
  const from = values.length - out.length;
  for (let i = 0; i < out.length; i++) {
    const value = values[from + i]!;
    if (value >= 0 && value < Number.POSITIVE_INFINITY) {
      last = value;
      if (!known) {
        // Missing values at the start get the first known one.
        out.fill(last, 0, i);
        known = true;
      }
      out[i] = last;
    } else if (known) {
      out[i] = season > 0 && i >= season ? out[i - season]! : last;
    }
  }
  return out;
}
