import type { Key16 } from '../../protocol/core/ids.ts';
import type { History, RegionDemand } from '../../protocol/demand/history.ts';
import type { RingName } from '../../protocol/demand/rings.ts';

/** Counts of complete steps, oldest first, or a curve of expected counts. `start` is demand time, ms. */
export interface Ring {
  readonly start: number;
  readonly stepMs: number;
  readonly values: Float64Array | readonly number[];
}

/** Demand for one resource in one region, at three resolutions. */
export interface DemandHistory {
  readonly id: string;
  readonly minute: Ring;
  readonly ten: Ring;
  readonly hour: Ring;
  /** Demand time of the first request, ms. Earlier zeros are ignored. Default: the first count above zero. */
  readonly first?: number;
  /** Requests for similar series (same region, site and kind of content), and in which time, ms. */
  readonly prior?: { readonly requests: number; readonly overMs: number };
  /** Recent requests per ms, while the whole history is too short for the rings. */
  readonly rate?: number;
}

export interface DemandRequest {
  /** Demand time from which to forecast, ms. */
  readonly now: number;
  readonly windowMs: number;
  readonly horizonMs: number;
  /** Level of the upper quantile, such as 0.9. */
  readonly level: number;
  /** Parameters of a neural network, which takes part in forecasts of busy series. */
  readonly network?: Float64Array;
}

/**
 * Class of a series: with daily or weekly seasons, with small counts, short, bursting, without recent requests, or too
 * new for a forecast of its own.
 */
export type DemandClass = 'seasonal' | 'counts' | 'short' | 'burst' | 'quiet' | 'new';

/** Integers in thousandths of a request, 0 … 2³¹−1. */
export interface DemandForecast {
  readonly id: string;
  readonly model: string;
  readonly class: DemandClass;
  /** Expected requests in the window that begins now. */
  readonly next: number;
  /** Expected requests in the planning horizon that begins now. */
  readonly mean: number;
  /** Upper quantile for the planning horizon, at least `mean`. */
  readonly upper: number;
}

/** Expected requests, not rounded. */
export interface HorizonForecast {
  readonly model: string;
  readonly class: DemandClass;
  readonly next: number;
  readonly mean: number;
  /** Variance above that of a Poisson distribution, relative to the square of the mean. */
  readonly relativeVariance: number;
  /** Expected requests per step from now on; undefined without data, or after an adjustment. */
  readonly curve?: Ring;
}

/** Reads the time series of a resource in a region, from the first request on. Returns undefined if there are none. */
export function demandHistory(
  history: Pick<History, 'series'>,
  key16: Key16,
  { region, first }: Pick<RegionDemand, 'region' | 'first'>,
  now: number,
): DemandHistory | undefined {
  const ring = (name: RingName) => history.series(key16, region, name, now, first);
  const [minute, ten, hour] = [ring('minute'), ring('ten'), ring('hour')];
  return minute && ten && hour ? { id: key16 + region, minute, ten, hour, first } : undefined;
}

/** Number of requests between two times on a curve. Its last step continues forever. */
export function integral({ start, stepMs, values }: Ring, from: number, to: number): number {
  const last = values.length - 1;
  if (last < 0 || !(to > from)) return 0;
  let sum = 0;
  let at = Math.max(from, start);
  while (at < to) {
    const index = Math.floor((at - start) / stepMs);
    // The time after the last step is one piece. This also ends the loop if a step is too short to advance the time.
    const end = index >= last ? to : Math.min(to, start + (index + 1) * stepMs);
    const value = values[Math.min(index, last)];
    if (value === undefined) break;
    sum += (value * (end - at)) / stepMs;
    if (end <= at) break;
    at = end;
  }
  return sum;
}

/** The time at which the last step of a ring ends. */
export const endOf = ({ start, stepMs, values }: Ring): number => start + values.length * stepMs;

/** The ring without the steps before the one that contains `first`. */
export function trimmed(ring: Ring, first: number): Ring {
  const skip = Math.floor((first - ring.start) / ring.stepMs);
  if (!(skip > 0)) return ring;
  const from = Math.min(skip, ring.values.length);
  return { start: ring.start + from * ring.stepMs, stepMs: ring.stepMs, values: ring.values.slice(from) };
}

/** Returns a value as a count. Missing, negative and infinite values count as 0. */
export const count = (value: number): number => (value > 0 && value < Number.POSITIVE_INFINITY ? value : 0);
