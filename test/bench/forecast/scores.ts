/** Symmetric mean absolute percentage error, percent, as defined by the M4 competition. */
export function smape(actual: ArrayLike<number>, forecast: ArrayLike<number>): number {
  let sum = 0;
  for (let h = 0; h < actual.length; h++) {
    const size = Math.abs(actual[h]!) + Math.abs(forecast[h]!);
    if (size > 0) sum += (200 * Math.abs(actual[h]! - forecast[h]!)) / size;
  }
  return sum / actual.length;
}

/** Mean absolute error of the seasonal naive forecast within the history, by which errors are scaled. */
export function naiveScale(history: ArrayLike<number>, season: number): number {
  let sum = 0;
  for (let t = season; t < history.length; t++) sum += Math.abs(history[t]! - history[t - season]!);
  return sum / (history.length - season);
}

export function meanAbsoluteError(actual: ArrayLike<number>, forecast: ArrayLike<number>): number {
  let sum = 0;
  for (let h = 0; h < actual.length; h++) sum += Math.abs(actual[h]! - forecast[h]!);
  return sum / actual.length;
}

/** Mean interval score (Gneiting and Raftery 2007), not yet scaled, and the share of values inside. */
export function intervalScore(
  actual: ArrayLike<number>,
  lower: ArrayLike<number>,
  upper: ArrayLike<number>,
  level: number,
): { score: number; inside: number } {
  const penalty = 2 / (1 - level);
  let score = 0;
  let inside = 0;
  for (let h = 0; h < actual.length; h++) {
    const y = actual[h]!;
    score += upper[h]! - lower[h]!;
    if (y < lower[h]!) score += penalty * (lower[h]! - y);
    else if (y > upper[h]!) score += penalty * (y - upper[h]!);
    else inside++;
  }
  return { score: score / actual.length, inside: inside / actual.length };
}

/** Naive2 of M4: the last value, seasonally adjusted by classical decomposition where a test at 90 % finds a season. */
export function naive2(history: Float64Array, horizon: number, season: number): Float64Array {
  const n = history.length;
  const last = history[n - 1]!;
  if (!seasonal(history, season)) return new Float64Array(horizon).fill(last);
  const half = season / 2;
  const sums = new Float64Array(season);
  const counts = new Float64Array(season);
  for (let t = half; t < n - half; t++) {
    let trend = (history[t - half]! + history[t + half]!) / 2;
    for (let d = 1 - half; d < half; d++) trend += history[t + d]!;
    sums[t % season]! += (history[t]! * season) / trend;
    counts[t % season]!++;
  }
  const indices = sums.map((sum, i) => sum / counts[i]!);
  const mean = indices.reduce((sum, index) => sum + index, 0) / season;
  const adjusted = (last * mean) / indices[(n - 1) % season]!;
  return Float64Array.from({ length: horizon }, (_, h) => (adjusted * indices[(n + h) % season]!) / mean);
}

function seasonal(history: Float64Array, season: number): boolean {
  const n = history.length;
  if (n < 3 * season) return false;
  const mean = history.reduce((sum, value) => sum + value, 0) / n;
  const covariance = (lag: number) => {
    let sum = 0;
    for (let t = lag; t < n; t++) sum += (history[t]! - mean) * (history[t - lag]! - mean);
    return sum;
  };
  const variance = covariance(0);
  let squares = 0;
  for (let lag = 1; lag < season; lag++) squares += (covariance(lag) / variance) ** 2;
  return Math.abs(covariance(season) / variance) > 1.645 * Math.sqrt((1 + 2 * squares) / n);
}

/** Mean Poisson deviance. Forecasts are raised to `floor`, because a zero could have infinite deviance. */
export function poissonDeviance(
  actual: ArrayLike<number>,
  forecast: ArrayLike<number>,
  floor = 0.01,
): number {
  let sum = 0;
  for (let h = 0; h < actual.length; h++) {
    const y = actual[h]!;
    const f = Math.max(floor, forecast[h]!);
    sum += 2 * ((y > 0 ? y * Math.log(y / f) : 0) - y + f);
  }
  return sum / actual.length;
}
