import { countQuantile } from '../series/count-quantile.ts';
import type { CurveMemo } from './curves.ts';
import { withHabit } from './habits.ts';
import {
  count,
  type DemandForecast,
  type DemandHistory,
  type DemandRequest,
  endOf,
  type HorizonForecast,
  integral,
  type Ring,
  trimmed,
} from './history.ts';
import { seasonalForecast } from './seasonal.ts';
import { shortTermForecast, UNPROVEN } from './short-term.ts';

// Chooses how to forecast one series: the requests for a resource from a region. No single model fits both a home page
// with weeks of history and a file that appeared five minutes ago.
//
// The home page gets seasonal models, which know the hour of the day and of the week. If it is somewhat busier than
// usual today, the curve is scaled up, and that correction fades over the next hours. If a news story multiplies its
// requests, short-term models take over. They also forecast the new file, whose result is shrunk toward the mean of
// similar series until it has a history of its own.
//
// - Seasonal models need enough hours and enough requests; see `seasonal.ts`.
// - No model may forget a habit; see `habits.ts`.
// - A burst must exceed the forecast both by a ratio and by standard deviations. The ratio alone would react to noise
//   in quiet series, and the deviations alone to small changes in busy ones.

/** The past that the models read, ms. More would take longer, and gain next to nothing. */
const MODELLED_MS = 14 * 86_400_000;
const MILLI = 1000;
const MILLI_MAX = 0x7fff_ffff;
/**
 * A seasonal series is bursting if actual demand in one of these time spans exceeds the forecast by this ratio and by
 * this many standard deviations. Then the short-term models forecast it.
 */
const BURST_SPANS_MS = [300_000, 900_000] as const;
const BURST_RATIO = 2.5;
const BURST_DEVIATIONS = 5;
/** Factor by which a deviation from the seasonal curve shrinks per hour. */
const DEVIATION_KEPT = 0.7;

/**
 * Forecasts one series: with seasonal models if it is long enough, otherwise with short-term ones. `memo` caches
 * results for series whose counts have not changed.
 */
export function forecastDemand(
  history: DemandHistory,
  request: DemandRequest,
  memo?: CurveMemo,
): DemandForecast {
  const horizon =
    history.rate === undefined
      ? withHabit(modelled(history, request, memo), history.hour, request)
      : steady(history.rate, request);
  const { next, mean, relativeVariance } = horizon;
  const upper = countQuantile(mean, mean + relativeVariance * mean * mean, request.level);
  return {
    id: history.id,
    model: horizon.model,
    class: horizon.class,
    next: milli(next),
    mean: milli(mean),
    upper: Math.max(milli(mean), milli(upper)),
  };
}

function modelled(whole: DemandHistory, request: DemandRequest, memo?: CurveMemo): HorizonForecast {
  const history = { ...whole, hour: trimmed(whole.hour, endOf(whole.hour) - MODELLED_MS) };
  const first = history.first ?? firstRequest(history);
  const seasonal = seasonalForecast(history.id, trimmed(history.hour, first), request, memo);
  const short = (burst = false): HorizonForecast => shortTermForecast(history, request, first, burst, memo);
  return seasonal === undefined
    ? withPrior(short(), history, request, first)
    : adjust(seasonal, history, request, short);
}

const steady = (rate: number, { windowMs, horizonMs }: DemandRequest): HorizonForecast => ({
  model: 'recent-rate',
  class: 'short',
  next: rate * windowMs,
  mean: rate * horizonMs,
  relativeVariance: UNPROVEN,
});

/** Corrects a seasonal forecast by the demand since the last full hour. Returns a short-term forecast for a burst. */
function adjust(
  seasonal: HorizonForecast,
  history: DemandHistory,
  request: DemandRequest,
  short: (burst: boolean) => HorizonForecast,
): HorizonForecast {
  const { curve } = seasonal;
  if (curve === undefined) return seasonal;
  const { minute } = history;
  const end = endOf(minute);
  if (bursting(curve, minute, end)) {
    const burst = short(true);
    if (burst.mean > seasonal.mean) return { ...burst, model: `burst:${burst.model}` };
  }
  const from = Math.max(curve.start, minute.start);
  if (!(end > from)) return seasonal;
  // The forecast is a Gamma prior for the factor. The smaller its past errors, the greater its weight.
  const prior = 1 / Math.max(0.01, seasonal.relativeVariance);
  const ratio = (seenSince(minute, from) + prior) / (integral(curve, from, end) + prior);
  const hours = request.horizonMs / 3_600_000;
  // The deviation fades: this is its mean over a time span, in hours.
  const rate = -Math.log(DEVIATION_KEPT);
  const kept = (span: number) => (1 - Math.exp(-rate * span)) / (rate * span);
  const factor = (span: number) => 1 + (ratio - 1) * kept(Math.max(span, 1 / 60));
  return {
    model: seasonal.model,
    class: seasonal.class,
    next: seasonal.next * factor(request.windowMs / 3_600_000),
    mean: seasonal.mean * factor(hours),
    relativeVariance: seasonal.relativeVariance,
  };
}

function bursting(curve: Ring, minute: Ring, end: number): boolean {
  return BURST_SPANS_MS.some((span) => {
    const seen = seenSince(minute, end - span);
    // The curve begins at the last full hour. Earlier minutes use the rate of its first hour.
    const before = Math.max(0, Math.min(span, curve.start - (end - span)));
    const expected = integral(curve, end - span, end) + ((curve.values[0] ?? 0) * before) / curve.stepMs;
    return seen > BURST_RATIO * expected && seen - expected > BURST_DEVIATIONS * Math.sqrt(expected + 1);
  });
}

/** Number of requests in the steps that start at `from` or later. */
function seenSince({ start, stepMs, values }: Ring, from: number): number {
  let seen = 0;
  for (const value of values.slice(Math.max(0, Math.ceil((from - start) / stepMs)))) seen += count(value);
  return seen;
}

/** Shrinks the forecast of a short series toward the mean of similar ones. The longer the series, the less. */
function withPrior(
  own: HorizonForecast,
  history: DemandHistory,
  request: DemandRequest,
  first: number,
): HorizonForecast {
  const { prior } = history;
  if (prior === undefined || !(prior.overMs > 0) || !(prior.requests >= 0)) return own;
  const age = Math.max(0, request.now - first);
  const share = Number.isFinite(age) ? age / (age + prior.overMs) : 0;
  const rate = prior.requests / prior.overMs;
  const mix = (value: number, span: number) => share * value + (1 - share) * rate * span;
  return {
    model: own.model === 'none' ? 'borrowed' : own.model,
    class: own.model === 'none' ? 'new' : own.class,
    next: mix(own.next, request.windowMs),
    mean: mix(own.mean, request.horizonMs),
    relativeVariance: share * own.relativeVariance + (1 - share) * UNPROVEN,
  };
}

function firstRequest({ hour, ten, minute }: DemandHistory): number {
  let first = Number.POSITIVE_INFINITY;
  for (const ring of [hour, ten, minute]) {
    const index = ring.values.findIndex((value) => count(value) > 0);
    if (index >= 0) first = Math.min(first, ring.start + index * ring.stepMs);
  }
  return first;
}

const milli = (requests: number): number =>
  requests > 0 ? Math.min(MILLI_MAX, Math.round(requests * MILLI)) : 0;
