import { recurrent } from '../models/recurrent.ts';
import { combine, overdispersion } from '../series/combination.ts';
import { imputeOutages } from '../series/outages.ts';
import { select } from '../series/selection.ts';
import { cleaned } from '../series/series.ts';
import { currentStretch } from '../series/stretch.ts';
import { type CurveMemo, type Fitted, forecastFrom } from './curves.ts';
import { type DemandRequest, endOf, type HorizonForecast, type Ring } from './history.ts';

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

/**
 * Forecasts hourly counts with seasonal models. Returns undefined if the series is too short or has too few requests.
 */
export function seasonalForecast(
  id: string,
  hours: Ring,
  request: DemandRequest,
  memo?: CurveMemo,
): HorizonForecast | undefined {
  if (hours.values.length < HOURS_LEAST) return undefined;
  const start = endOf(hours);
  const reach = Math.ceil((request.now + request.horizonMs - start) / hours.stepMs);
  const steps = Math.min(CURVES_MAX, Math.max(CURVE_HOURS, reach));
  const { network } = request;
  const signed = Array.from(network?.subarray(0, SIGNED_PARAMETERS) ?? [], (one) =>
    Math.round(one * 2 ** 31),
  );
  const compute = () => fittedCurve(hours, start, steps, network);
  const fitted = memo ? memo.of('seasonal', id, hours, [steps, ...signed], compute) : compute();
  return fitted && forecastFrom(fitted, request);
}

function fittedCurve(
  hours: Ring,
  start: number,
  steps: number,
  network: Float64Array | undefined,
): Fitted | undefined {
  const { values } = currentStretch(cleaned(hours.values, SEASONS[0], hours.values.length), SEASONS);
  let total = 0;
  for (const value of values) total += value;
  if (total < HOURLY_LEAST * values.length) return undefined;
  imputeOutages(values, SEASONS);
  const selection = select(values, SEASONS, steps, { holdouts: HOLDOUTS, lean: true });
  if (selection.seasons.length === 0) return undefined;
  const counts = selection.class === 'counts';
  // Hold-outs that span a whole day include its peak, whenever that is.
  const options = { ...selection.options, spacing: Math.min(steps, SEASONS[0]) };
  const combination = combine(
    values,
    network !== undefined && !counts && total >= NETWORK_LEAST * values.length
      ? [...selection.models, recurrent(NETWORK, network)]
      : selection.models,
    steps,
    selection.seasons,
    counts ? options : { ...options, metric: 'absolute', power: POWER, blocks: 1, challenger: NETWORK },
  );
  const { excess, scale } = overdispersion(combination);
  const relativeVariance = scale > 0 ? Math.max(0, Math.min(4, excess / scale)) : 1;
  const curve = { start, stepMs: hours.stepMs, values: combination.mean };
  return { model: combination.model, class: 'seasonal', relativeVariance, curve };
}
