import { sum } from '../../protocol/core/math/sum.ts';
import { BURST_MODELS } from '../models/candidates.ts';
import { type Combination, combine } from '../series/combination.ts';
import { select } from '../series/selection.ts';
import { cleaned } from '../series/series.ts';
import { type CurveKind, type CurveMemo, type Fitted, forecastFrom } from './curves.ts';
import {
  count,
  type DemandClass,
  type DemandHistory,
  type DemandRequest,
  endOf,
  type HorizonForecast,
  type Ring,
  trimmed,
} from './history.ts';

/** Relative variance of a forecast without any hold-outs. */
export const UNPROVEN = 1;
/** Number of hold-outs. Fewer than in `predictSeries`, because these forecasts are repeated with every step. */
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
  const curveOf = (kind: CurveKind, ring: Ring, steps: number, model: typeof usualCurve) =>
    memo ? memo.of(kind, history.id, ring, [steps], () => model(ring, steps)) : model(ring, steps);
  const followed = () =>
    curveOf('burst', minute, Math.min(MINUTES_MAX, stepsTo(minute, request)), burstCurve);
  const usual = () => {
    const ring = chosen(minute, [trimmed(history.ten, first), trimmed(history.hour, first)], request);
    const fitted = curveOf('short', ring, stepsTo(ring, request), usualCurve);
    return fitted && ring !== minute && isOvertaken(fitted, minute) ? followed() : fitted;
  };
  const fitted = burst && minute.values.length > 0 ? followed() : usual();
  if (fitted) return forecastFrom(fitted, request);
  return { model: 'none', class: 'quiet', next: 0, mean: 0, relativeVariance: UNPROVEN };
}

/** Returns `undefined` for a ring without requests. */
function usualCurve(ring: Ring, steps: number): Fitted | undefined {
  const values = cleaned(ring.values, 0, ring.values.length);
  const selection = select(values, [], steps, { holdouts: HOLDOUTS, shortSeries: true });
  if (selection.class === 'empty') return undefined;
  const usual = combine(values, selection.models, steps, [], selection.options);
  // The hold-outs are older than a burst or its end, so their errors cannot choose the models for it.
  if (hasChanged(values, usual.mean[0] ?? 0, BREAK_STEPS)) return burstCurve(ring, steps);
  return fittedOf(usual, selection.class === 'counts' ? 'counts' : 'short', ring);
}

function burstCurve(ring: Ring, steps: number): Fitted {
  const values = cleaned(ring.values, 0, ring.values.length);
  const combination = combine(values, BURST_MODELS, steps, [], {
    holdouts: HOLDOUTS,
    spacing: Math.max(1, Math.floor(values.length / (2 * HOLDOUTS))),
    power: 0,
    blocks: 1,
    metric: 'absolute',
  });
  return fittedOf(combination, 'burst', ring);
}

/** Whether the minutes show a burst, or its end, that is too recent for the newest step of a coarser ring. */
function isOvertaken({ class: kind, curve }: Fitted, minute: Ring): boolean {
  const perMinute = ((curve.values[0] ?? 0) * minute.stepMs) / curve.stepMs;
  return kind !== 'burst' && hasChanged(minute.values, perMinute, BREAK_MINUTES);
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

const stepsTo = (ring: Ring, { now, horizonMs }: DemandRequest): number =>
  Math.min(STEPS_HARD_MAX, Math.max(1, Math.ceil((now + horizonMs - endOf(ring)) / ring.stepMs)));

function fittedOf({ model, mean, residuals, fitted }: Combination, kind: DemandClass, ring: Ring): Fitted {
  const curve = { start: endOf(ring), stepMs: ring.stepMs, values: mean };
  return { model, class: kind, relativeVariance: relativeVariance(residuals, fitted), curve };
}

/** Whether the newest steps differ so much from the forecast that demand must have changed. */
function hasChanged(values: Ring['values'], forecast: number, newest: number): boolean {
  let seen = 0;
  for (const value of values.slice(-newest)) seen += count(value);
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
