import { analogue } from './analogue.ts';
import { doubleSeasonalSmoothing } from './double-seasonal-smoothing.ts';
import { exponentialSmoothing } from './exponential-smoothing.ts';
import { fading, growth } from './growth.ts';
import { croston, tsb } from './intermittent.ts';
import { dayLags, plainLags, seasonalLags, wideLags } from './lags.ts';
import type { Model } from './model.ts';
import { lastValue, meanValue, seasonalNaive } from './naive.ts';
import { profile } from './profile.ts';
import { ridgeAutoregression } from './ridge-autoregression.ts';
import { seasonalArima } from './seasonal-arima.ts';
import { theta } from './theta.ts';
import { logarithmic, shortestSeason } from './transforms.ts';

/** Weight of a step relative to the next one in regressions. */
const discount = 0.998;

/** For hourly series in each epoch. The settings were optimized on the training part of M4 Hourly. */
export const EPOCH_MODELS: readonly Model[] = [
  seasonalArima,
  profile({ name: 'profile-recent', discount: 0.5, recent: 6 }),
  logarithmic(ridgeAutoregression({ name: 'ridge-day', lags: dayLags, ridge: 3e-4, discount })),
  logarithmic(analogue),
  logarithmic(shortestSeason(theta)),
];

/** For series with seasons, if accuracy matters more than time. */
export const SEASONAL_MODELS: readonly Model[] = [
  ...EPOCH_MODELS,
  logarithmic(ridgeAutoregression({ name: 'ridge-wide', lags: wideLags, ridge: 1e-3, discount })),
  seasonalNaive('seasonal-naive', 0),
  seasonalNaive('seasonal-naive-long', 1),
  profile({ name: 'profile', discount: 0.7, recent: 24 }),
  logarithmic(ridgeAutoregression({ name: 'ridge-seasonal', lags: seasonalLags, ridge: 1e-3, discount })),
  logarithmic(doubleSeasonalSmoothing),
];

const plainRegression = ridgeAutoregression({ name: 'ridge-plain', lags: plainLags, ridge: 1e-2, discount });
const smoothing = exponentialSmoothing('ses', 0);
const dampedTrend = exponentialSmoothing('damped', 0.9);

/** For series without a season, or with less than two of them. */
export const PLAIN_MODELS: readonly Model[] = [lastValue, smoothing, dampedTrend, theta, plainRegression];

/** For the next minutes or hours of short series. */
export const SHORT_MODELS: readonly Model[] = [meanValue, fading('fading-8', 8), growth, dampedTrend];

/** For a burst in progress. All have the same weight, because the hold-outs are older than the burst. */
export const BURST_MODELS: readonly Model[] = [fading('fading-2', 2), growth];

/** For small counts, with and without seasons. */
export const COUNT_MODELS: readonly Model[] = [
  meanValue,
  fading('fading-8', 8),
  croston,
  tsb,
  smoothing,
  profile({ name: 'profile', discount: 0.9, recent: 28 }),
  shortestSeason(theta),
  plainRegression,
];
