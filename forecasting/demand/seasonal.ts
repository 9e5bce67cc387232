import { BoundedMap } from '../../protocol/bounded-map.ts';
import { recurrent } from '../models/recurrent.ts';
import { combine, overdispersion } from '../series/combination.ts';
import { imputeOutages } from '../series/outages.ts';
import { select } from '../series/selection.ts';
import { cleaned } from '../series/series.ts';
import { currentStretch } from '../series/stretch.ts';
import { type DemandRequest, type HorizonForecast, integral, type Ring } from './history.ts';

interface Curve {
  readonly signature: number;
  readonly model: string;
  readonly values: Float64Array;
  readonly relativeVariance: number;
}

/** Season lengths, hours: a day and a week. */
const SEASONS = [24, 168] as const;
/** Minimum length of a series with a daily season, hours. */
const HOURS_LEAST = 60;
/** Minimum mean number of requests per hour. With fewer, a seasonal curve is not better than a rate. */
const HOURLY_LEAST = 1;
/** Minimum mean number of requests per hour for the neural network, which takes a millisecond and gains a percent. */
export const NETWORK_LEAST = 100;
const NETWORK = 'gru';
/** Number of parameters that identify a neural network in a signature. */
const SIGNED_PARAMETERS = 8;
/** Number of hold-outs: half of `predictSeries`, for twice the speed. */
const HOLDOUTS = 5;
/** Exponent of the weights. Lower than in `predictSeries`, because there are fewer hold-outs and models. */
const POWER = 3;
/** Minimum and maximum length of a curve, hours. The minimum lets all epochs of an hour share one curve. */
const CURVE_HOURS = 6;
const CURVES_MAX = 336;
/** Default size of the cache, in series: some 20 MB with six-hour curves. */
const MEMO_ENTRIES = 50_000;

/** Caches the hourly curve of each series until its hourly counts change, so that all epochs of an hour share it. */
export class SeasonalMemo {
  readonly #entries: BoundedMap<string, Curve>;

  constructor(limit = MEMO_ENTRIES) {
    this.#entries = new BoundedMap(limit);
  }

  get(id: string, signature: number): Curve | undefined {
    const entry = this.#entries.get(id);
    return entry?.signature === signature ? entry : undefined;
  }

  set(id: string, curve: Curve): void {
    this.#entries.set(id, curve);
  }
}

/**
 * Forecasts hourly counts with seasonal models. Returns undefined if the series is too short or has too few requests.
 */
export function seasonalForecast(
  id: string,
  hours: Ring,
  request: DemandRequest,
  memo?: SeasonalMemo,
): HorizonForecast | undefined {
  if (hours.values.length < HOURS_LEAST) return undefined;
  const start = hours.start + hours.values.length * hours.stepMs;
  const reach = Math.ceil((request.now + request.horizonMs - start) / hours.stepMs);
  const steps = Math.min(CURVES_MAX, Math.max(CURVE_HOURS, reach));
  const signature = signatureOf(hours, steps, request.network);
  let curve = memo?.get(id, signature);
  if (curve === undefined) {
    const found = fittedCurve(hours, steps, signature, request.network);
    if (found === undefined) return undefined;
    curve = found;
    memo?.set(id, curve);
  }
  const ring = { start, stepMs: hours.stepMs, values: curve.values };
  return {
    model: curve.model,
    class: 'seasonal',
    next: integral(ring, request.now, request.now + request.windowMs),
    mean: integral(ring, request.now, request.now + request.horizonMs),
    relativeVariance: curve.relativeVariance,
    curve: ring,
  };
}

function fittedCurve(
  hours: Ring,
  steps: number,
  signature: number,
  network: Float64Array | undefined,
): Curve | undefined {
  const { values } = currentStretch(cleaned(hours.values, SEASONS[0], hours.values.length), SEASONS);
  let total = 0;
  for (const value of values) total += value;
  if (total < HOURLY_LEAST * values.length) return undefined;
  imputeOutages(values, SEASONS);
  const selection = select(values, SEASONS, steps, { holdouts: HOLDOUTS, lean: true });
  if (selection.seasons.length === 0) return undefined;
  const counts = selection.class === 'counts';
  const combination = combine(
    values,
    network !== undefined && !counts && total >= NETWORK_LEAST * values.length
      ? [...selection.models, recurrent(NETWORK, network)]
      : selection.models,
    steps,
    selection.seasons,
    counts
      ? selection.options
      : {
          ...selection.options,
          spacing: Math.min(steps, SEASONS[0]),
          metric: 'absolute',
          power: POWER,
          blocks: 1,
          challenger: NETWORK,
        },
  );
  const { excess, scale } = overdispersion(combination);
  const relativeVariance = scale > 0 ? Math.max(0, Math.min(4, excess / scale)) : 1;
  return { signature, model: combination.model, values: combination.mean, relativeVariance };
}

/** FNV-1a hash of everything that the curve depends on. */
function signatureOf(hours: Ring, steps: number, network: Float64Array | undefined): number {
  let hash = 0x811c9dc5;
  const mix = (value: number) => {
    hash = Math.imul(hash ^ (value >>> 0), 0x01000193);
    hash = Math.imul(hash ^ Math.floor(value / 0x1_0000_0000), 0x01000193);
  };
  mix(hours.start);
  mix(hours.values.length);
  mix(steps);
  if (network !== undefined) {
    for (const parameter of network.subarray(0, SIGNED_PARAMETERS)) mix(Math.round(parameter * 0x8000_0000));
  }
  for (const value of hours.values) mix(value);
  return hash >>> 0;
}
