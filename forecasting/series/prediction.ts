import { valueAt } from '../models/vectors.ts';
import { type Combination, combine, overdispersion } from './combination.ts';
import { countQuantile } from './count-quantile.ts';
import { conformalInterval } from './intervals.ts';
import { imputeOutages } from './outages.ts';
import { select } from './selection.ts';
import {
  cleaned,
  type ForecastRequest,
  HORIZON_MAX,
  type Series,
  type SeriesForecast,
  VALUE_MAX,
  withoutGaps,
} from './series.ts';
import { currentStretch } from './stretch.ts';

/** Number of hold-outs. Ten are enough for 95 % intervals. */
const HOLDOUTS = 10;
/** Number of recent steps whose mean is the level of a series without seasons. */
const LEVEL_STEPS = 24;
/** Maximum length of the history that models use, in longest seasons. More takes time and improves little. */
const SEASONS_USED = 5.7;
/** Weight of the variance of the series itself, in addition to that of the hold-outs. */
const SERIES_SHARE = 0.1;
/** Number of short seasons that hold-outs must cover to show the full range of errors. */
const SEASONS_SEEN = 10;
/** Minimum and maximum number of recent values that models use. The maximum is two months of five-minute counts. */
const USED_LEAST = 256;
const USED_MOST = 1 << 14;
/** Minimum and maximum horizon of the first stage, steps, and the factor from each stage to the next. */
const STAGE_LEAST = 6;
const STAGE_MOST = 48;
const STAGE_FACTOR = 8;
/** A series whose peak is below `PEAK_LEAST` or above `VALUE_MAX` is scaled to the peak `SCALED_PEAK`. */
const PEAK_LEAST = 1;
const SCALED_PEAK = 2 ** 20;

/**
 * Forecasts one series. The weights of models depend on their horizon, so it forecasts in stages with fixed horizons and
 * takes each step from the first stage that reaches it. A longer horizon therefore never changes the first steps.
 */
export function predictSeries(series: Series, request: ForecastRequest): SeriesForecast {
  const horizon = horizonOf(request);
  const seasons = request.seasons.filter((season) => season > 1).sort((a, b) => a - b);
  const [shortest = 1] = seasons;
  const complete = withoutGaps(
    series.values,
    2 * shortest <= series.values.length ? shortest : 1,
    series.values.length,
  );
  const { values, alternatives } = currentStretch(complete.subarray(-USED_MOST), seasons);
  const peak = values.reduce((a, b) => Math.max(a, b), 0);
  const isScaled = peak > VALUE_MAX || (peak > 0 && peak < PEAK_LEAST);
  const scaled = isScaled ? values.map((value) => (value / peak) * SCALED_PEAK) : values;
  const unscaled = (row: Float64Array, h: number) =>
    isScaled ? (valueAt(row, h) / SCALED_PEAK) * peak : valueAt(row, h);
  const stageOf = (steps: number) =>
    predictStage(scaled, { horizon: Math.min(steps, HORIZON_MAX), seasons, level: request.level });

  // The first stage covers two seasons, if the series has room for all its hold-outs.
  const twoSeasons = Math.max(STAGE_LEAST, Math.min(STAGE_MOST, 2 * shortest));
  let stage = stageOf(values.length >= HOLDOUTS * twoSeasons ? twoSeasons : STAGE_LEAST);
  const row = () => new Float64Array(horizon);
  const forecast = { ...stage, id: series.id, mean: row(), lower: row(), upper: row() };
  for (let h = 0; h < horizon; h++) {
    if (h === stage.mean.length) stage = stageOf(STAGE_FACTOR * h);
    forecast.mean[h] = unscaled(stage.mean, h);
    forecast.lower[h] = Math.min(unscaled(stage.lower, h), ...alternatives);
    forecast.upper[h] = Math.max(unscaled(stage.upper, h), ...alternatives);
  }
  return forecast;
}

function predictStage(history: Float64Array, request: ForecastRequest): Omit<SeriesForecast, 'id'> {
  const { horizon } = request;
  const longest = Math.max(0, ...request.seasons.filter((season) => season <= history.length / 2));
  const values = cleaned(history, 0, Math.max(USED_LEAST, Math.round(SEASONS_USED * longest), 6 * horizon));
  imputeOutages(values, request.seasons);
  const selection = select(values, request.seasons, horizon, { holdouts: HOLDOUTS });
  if (selection.class === 'empty' || values.length === 0) {
    const zero = new Float64Array(horizon);
    return { model: 'zero', mean: zero, lower: zero.slice(), upper: zero.slice() };
  }
  const combination = combine(values, selection.models, horizon, selection.seasons, selection.options);
  const { mean, residuals, fitted } = combination;
  if (selection.class === 'counts') {
    return {
      model: combination.model,
      mean,
      ...countIntervals(combination, values, request.level),
    };
  }
  const recent = values.subarray(-(selection.seasons.at(-1) ?? LEVEL_STEPS));
  let level = 0;
  for (const value of recent) level += value / recent.length;
  const reach = (residuals.length - 1) * selection.options.spacing + (residuals[0]?.length ?? 0);
  // If the series is too short for a season, compare the hold-outs with the requested season.
  const asked = Math.min(...request.seasons);
  const season = selection.seasons[0] ?? (Number.isFinite(asked) ? asked : 1);
  const seen = Math.min(1, reach / (SEASONS_SEEN * season));
  const blind = selection.seasons.length === 0 && Number.isFinite(asked);
  const interval = conformalInterval(
    { mean, residuals, fitted, level: Math.max(level, 1e-9), seen, blind },
    request.level,
  );
  return { model: combination.model, mean, ...interval };
}

/**
 * Quantiles of negative binomial distributions. Their variance is estimated from the hold-outs and the series itself.
 */
function countIntervals(combination: Combination, values: Float64Array, coverage: number) {
  const { mean } = combination;
  let { excess, scale } = overdispersion(combination);
  let average = 0;
  for (const value of values) average += value / values.length;
  for (const value of values) {
    excess += SERIES_SHARE * ((value - average) * (value - average) - average);
    scale += SERIES_SHARE * average * average;
  }
  const relative = scale > 0 ? Math.max(0, excess / scale) : 1;
  const lower = new Float64Array(mean.length);
  const upper = new Float64Array(mean.length);
  for (let h = 0; h < mean.length; h++) {
    const m = valueAt(mean, h);
    // Forecasts of counts are often constant, so reuse the last quantiles.
    if (h > 0 && m === mean[h - 1]) {
      lower[h] = valueAt(lower, h - 1);
      upper[h] = valueAt(upper, h - 1);
      continue;
    }
    const variance = m + relative * m * m;
    const low = countQuantile(m, variance, (1 - coverage) / 2);
    // If the interval starts at 0, no actual value can be below it.
    const high = countQuantile(m, variance, low > 0 ? (1 + coverage) / 2 : coverage, true);
    lower[h] = Math.min(m, low);
    upper[h] = Math.max(m, high);
  }
  return { lower, upper };
}

const horizonOf = (request: ForecastRequest): number =>
  Math.max(1, Math.min(HORIZON_MAX, Math.floor(request.horizon) || 1));
