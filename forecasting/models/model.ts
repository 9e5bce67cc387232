/** A request for forecasts of `horizon` steps from each of several origins. */
export interface ModelRequest {
  /** Non-negative and finite. For each origin, a model may use only the values before it. */
  readonly values: Float64Array;
  /** Ascending. The last one is `values.length`, for the real forecast. The others are hold-outs. */
  readonly origins: readonly number[];
  readonly horizon: number;
  /** Season lengths in steps, ascending. */
  readonly seasons: readonly number[];
  /** Logarithms of the values, if the caller has computed them for several models. */
  readonly logarithms?: Logarithms;
}

/** The logarithms of a series. `mean` is that of the values before the first origin. */
export interface Logarithms {
  /** log((value + offset) / mean). */
  readonly values: Float64Array;
  readonly mean: number;
  readonly offset: number;
}

/**
 * A forecasting model: a pure function. It forecasts from several origins in one call, because most models can continue
 * from one origin to the next at little cost.
 */
export interface Model {
  readonly name: string;
  /** Minimum number of values before an origin; infinite if the model does not support these seasons. */
  needs(seasons: readonly number[], horizon: number): number;
  /** Returns one row of `horizon` values per origin. They may be negative or NaN; the caller corrects them. */
  forecast(request: ModelRequest): Float64Array[];
}

/** Returns the first of the candidates with the least error. There must be one. */
export function bestFit<T>(candidates: readonly T[], errorOf: (candidate: T) => number): T {
  let best: T = candidates[0]!;
  let least = Number.POSITIVE_INFINITY;
  for (const candidate of candidates) {
    const error = errorOf(candidate);
    if (error < least) [best, least] = [candidate, error];
  }
  return best;
}
