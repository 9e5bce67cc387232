import {
  COUNT_MODELS,
  EPOCH_MODELS,
  PLAIN_MODELS,
  SEASONAL_MODELS,
  SHORT_MODELS,
} from '../models/candidates.ts';
import type { Model } from '../models/model.ts';
import { valueAt } from '../models/vectors.ts';
import type { CombinationOptions } from './combination.ts';

/** The class of a series. It determines the candidate models and how their errors are measured. */
export type SeriesClass = 'empty' | 'counts' | 'seasonal' | 'plain' | 'short';

export interface Selection {
  readonly class: SeriesClass;
  readonly models: readonly Model[];
  readonly seasons: readonly number[];
  readonly options: CombinationOptions;
}

/** Maximum mean of a series of counts. Their noise hides seasons and trends. */
const COUNT_MEAN = 5;
/** Share of zeros above which a series is always treated as counts. */
const SPARSE_ZEROS = 0.6;
/** Minimum length of a series with a season, in seasons. */
const SEASON_SHARE = 1.5;

/** Limits of the time that a forecast takes. */
export interface ForecastBudget {
  readonly holdouts: number;
  /** Whether to use the models for short series. */
  readonly shortSeries?: boolean;
  /** Whether to use only the models that are fast enough for every epoch. */
  readonly lean?: boolean;
}

/** Determines the class of a series, with its models, seasons and options. */
export function select(
  values: Float64Array,
  seasons: readonly number[],
  horizon: number,
  { holdouts, shortSeries = false, lean = false }: ForecastBudget,
): Selection {
  const n = values.length;
  let zeros = 0;
  let whole = 0;
  let sum = 0;
  for (let i = 0; i < n; i++) {
    if (values[i] === 0) zeros++;
    if (Number.isInteger(values[i])) whole++;
    sum += valueAt(values, i);
  }
  const spacing = Math.max(1, Math.floor(horizon / 2));
  if (zeros === n) {
    return {
      class: 'empty',
      models: [],
      seasons: [],
      options: { holdouts: 0, spacing, power: 0, blocks: 1, metric: 'absolute' },
    };
  }
  const usable = [...new Set(seasons)]
    .filter((season) => season > 1 && SEASON_SHARE * season <= n)
    .sort((a, b) => a - b);
  if (zeros > SPARSE_ZEROS * n || (!shortSeries && whole === n && sum < COUNT_MEAN * n)) {
    return {
      class: 'counts',
      models: COUNT_MODELS,
      seasons: usable,
      options: { holdouts, spacing, power: shortSeries ? 1 : 3, blocks: 1, metric: 'deviance' },
    };
  }
  if (shortSeries) {
    return {
      class: 'short',
      models: SHORT_MODELS,
      seasons: [],
      options: { holdouts, spacing, power: 2, blocks: 1, metric: 'deviance' },
    };
  }
  const short = usable[0];
  if (short === undefined) {
    return {
      class: 'plain',
      models: PLAIN_MODELS,
      seasons: [],
      options: { holdouts, spacing, power: 2, blocks: 1, metric: 'absolute' },
    };
  }
  return {
    class: 'seasonal',
    models: lean ? EPOCH_MODELS : SEASONAL_MODELS,
    seasons: [short, ...usable.slice(1).slice(-1)],
    // With hold-outs a season apart, each step is measured at the same time of day as in the forecast. For a horizon
    // shorter than a season, they are spread over one season, so that a few quiet hours do not determine the weights.
    options: {
      holdouts,
      spacing: short <= horizon ? short : Math.max(spacing, Math.ceil(short / holdouts)),
      power: 5,
      blocks: 3,
      metric: 'relative',
    },
  };
}
