import { valueAt } from '../models/vectors.ts';

/** Minimum number of consecutive zeros in an outage. */
const OUTAGE_STEPS = 3;
/** Maximum share of zeros in a series with outages. With more, zeros are normal. */
const QUIET_ZEROS = 0.25;
/** Most imputed values must be above this share of the mean. Otherwise, zeros are normal at this time. */
const BUSY_SHARE = 0.1;
/** Maximum distance of an imputed value's source, in seasons. */
const SEASONS_AWAY = 3;

/**
 * Replaces outages, which are runs of zeros in a busy series, by the values of the nearest season, so that models do
 * not learn them. Changes `values`. Zeros at the end of the series are kept, because demand may really have stopped.
 * `seasons`: ascending.
 */
export function imputeOutages(values: Float64Array, seasons: readonly number[]): void {
  const n = values.length;
  let zeros = 0;
  let sum = 0;
  for (let i = 0; i < n; i++) {
    if (values[i] === 0) zeros++;
    sum += valueAt(values, i);
  }
  if (zeros < OUTAGE_STEPS || zeros > QUIET_ZEROS * n) return;
  const busy = (BUSY_SHARE * sum) / n;
  for (let from = 0; from < n; from++) {
    if (values[from] !== 0) continue;
    let to = from;
    while (to < n && values[to] === 0) to++;
    if (to < n && to - from >= OUTAGE_STEPS) bridge(values, from, to, seasons, busy);
    from = to;
  }
}

function bridge(
  values: Float64Array,
  from: number,
  to: number,
  seasons: readonly number[],
  busy: number,
): void {
  const stand = new Float64Array(to - from);
  let usual = 0;
  for (let i = from; i < to; i++) {
    const value = substitute(values, i, from, to, seasons);
    stand[i - from] = value;
    if (value > busy) usual++;
  }
  if (2 * usual > to - from) values.set(stand, from);
}

/** The value at the same position of the nearest season outside the outage, or 0. */
function substitute(
  values: Float64Array,
  at: number,
  from: number,
  to: number,
  seasons: readonly number[],
): number {
  for (let away = 1; away <= SEASONS_AWAY; away++) {
    for (const season of seasons.toReversed()) {
      const distance = away * season;
      if (at - distance >= 0 && at - distance < from) return valueAt(values, at - distance);
      if (at + distance >= to && at + distance < values.length) return valueAt(values, at + distance);
    }
  }
  return 0;
}
