import { BURST_MODELS } from '../models/candidates.ts';
import { type Combination, combine } from '../series/combination.ts';
import { select } from '../series/selection.ts';
import { cleaned } from '../series/series.ts';
import { type CurveMemo, type Fitted, forecastFrom, signatureOf } from './curves.ts';
import {
  count,
  type DemandClass,
  type DemandHistory,
  type DemandRequest,
  type HorizonForecast,
  type Ring,
  trimmed,
} from './history.ts';

/** Relative variance of a forecast without any hold-outs. */
export const UNPROVEN = 1;
/** Number of hold-outs. Fewer than in `predictSeries`, because these forecasts are repeated in every epoch. */
const HOLDOUTS = 6;
/** Maximum number of steps to the end of the horizon. For a longer horizon, a coarser ring is used. */
const STEPS_MAX = 30;
/** Maximum length of a burst forecast, minutes. Its last step continues to the end of the horizon. */
const MINUTES_MAX = 240;
/** Limit of steps for any ring. */
const STEPS_HARD_MAX = 400;
/** Minimum number of requests in a ring. With fewer, a coarser ring, which reaches further back, is used. */
const REQUESTS_LEAST = 8;
/**
 * Demand has changed abruptly if the newest steps differ from the forecast by more than this ratio and this many
 * standard deviations. `BREAK_MINUTES` replaces `BREAK_STEPS` if minutes are compared with the forecast of a coarser
 * ring.
 */
const BREAK_STEPS = 4;
const BREAK_MINUTES = 10;
const BREAK_RATIO = 2;
const BREAK_DEVIATIONS = 4;

/** Forecasts a series that is short or bursting, from the finest ring that has enough data for the horizon. */
export function shortTermForecast(
  history: DemandHistory,
  request: DemandRequest,
  first: number,
  burst: boolean,
  memo?: CurveMemo,
): HorizonForecast {
  const minute = trimmed(history.minute, first);
  const coarser = [history.ten, history.hour].map((ring) => trimmed(ring, first));
  const rings = [minute, ...coarser];
  const compute = () => fittedCurve(minute, coarser, request, burst);
  const signature = () => signatureOf(rings, [Number(burst), ...rings.map((ring) => stepsTo(ring, request))]);
  memo?.enter(Math.floor(request.now / minute.stepMs));
  const fitted = memo ? memo.of('short', history.id, signature(), compute) : compute();
  if (fitted) return forecastFrom(fitted, request);
  return { model: 'none', class: 'quiet', next: 0, mean: 0, relativeVariance: UNPROVEN };
}

/** Returns `undefined` for a series without requests. */
function fittedCurve(
  minute: Ring,
  coarser: readonly Ring[],
  request: DemandRequest,
  burst: boolean,
): Fitted | undefined {
  const fine = cleaned(minute.values, 0, minute.values.length);
  const followed = () =>
    fittedOf(bursting(fine, Math.min(MINUTES_MAX, stepsTo(minute, request))), 'burst', minute);
  if (burst && fine.length > 0) return followed();
  const ring = chosen(minute, coarser, request);
  const values = ring === minute ? fine : cleaned(ring.values, 0, ring.values.length);
  const horizon = stepsTo(ring, request);
  const selection = select(values, [], horizon, { holdouts: HOLDOUTS, shortSeries: true });
  if (selection.class === 'empty') return undefined;
  const usual = combine(values, selection.models, horizon, [], selection.options);
  // The hold-outs are older than a burst or its end, so their errors cannot choose the models for it. A burst may also
  // be too recent for the newest step of a coarse ring.
  const [next = 0] = usual.mean;
  if (hasChanged(values, next, BREAK_STEPS)) return fittedOf(bursting(values, horizon), 'burst', ring);
  const perMinute = (next * minute.stepMs) / ring.stepMs;
  if (ring !== minute && fine.length > 0 && hasChanged(fine, perMinute, BREAK_MINUTES)) return followed();
  return fittedOf(usual, selection.class === 'counts' ? 'counts' : 'short', ring);
}

/** The finest ring that has enough requests and is not too fine for the horizon, else the one with most requests. */
function chosen(minute: Ring, coarser: readonly Ring[], request: DemandRequest): Ring {
  let best = minute;
  let most = -1;
  for (const ring of [minute, ...coarser]) {
    let total = 0;
    for (const value of ring.values) total += count(value);
    if (total >= REQUESTS_LEAST && stepsTo(ring, request) <= STEPS_MAX) return ring;
    // Rings have only complete steps, so for a new series the finest one may have most requests.
    if (total >= most) {
      best = ring;
      most = total;
    }
  }
  return best;
}

const stepsTo = ({ start, stepMs, values }: Ring, { now, horizonMs }: DemandRequest): number =>
  Math.min(
    STEPS_HARD_MAX,
    Math.max(1, Math.ceil((now + horizonMs - start - values.length * stepMs) / stepMs)),
  );

const bursting = (values: Float64Array, horizon: number): Combination =>
  combine(values, BURST_MODELS, horizon, [], {
    holdouts: HOLDOUTS,
    spacing: Math.max(1, Math.floor(values.length / (2 * HOLDOUTS))),
    power: 0,
    blocks: 1,
    metric: 'absolute',
  });

function fittedOf({ model, mean, residuals, fitted }: Combination, kind: DemandClass, ring: Ring): Fitted {
  const curve = { start: ring.start + ring.values.length * ring.stepMs, stepMs: ring.stepMs, values: mean };
  return { model, class: kind, relativeVariance: relativeVariance(residuals, fitted), curve };
}

/** Whether the newest steps differ so much from the forecast that demand must have changed. */
function hasChanged(values: Float64Array, forecast: number, newest: number): boolean {
  let seen = 0;
  for (const value of values.subarray(-newest)) seen += value;
  const expected = forecast * Math.min(newest, values.length);
  const apart = seen > BREAK_RATIO * expected || expected > BREAK_RATIO * seen;
  return apart && Math.abs(seen - expected) > BREAK_DEVIATIONS * Math.sqrt(Math.max(seen, expected) + 1);
}

/** Variance of the hold-out totals above that of a Poisson distribution, relative to the squares of the totals. */
function relativeVariance(residuals: readonly Float64Array[], fitted: readonly Float64Array[]): number {
  let excess = 0;
  let scale = 0;
  for (const [j, errors] of residuals.entries()) {
    const error = sum(errors);
    const total = sum(fitted[j]?.subarray(0, errors.length) ?? []);
    excess += error * error - total;
    scale += total * total;
  }
  // Add the prior with the weight of one hold-out, because a few accurate forecasts may be luck.
  const weight = residuals.length / (residuals.length + 1);
  const own = scale > 0 ? Math.max(0, Math.min(4, excess / scale)) : UNPROVEN;
  return weight * own + (1 - weight) * UNPROVEN * 0.25;
}

function sum(values: Iterable<number>): number {
  let total = 0;
  for (const value of values) total += value;
  return total;
}
