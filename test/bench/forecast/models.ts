import { EPOCH_MODELS, SEASONAL_MODELS } from '../../../forecasting/models/candidates.ts';
import type { Model } from '../../../forecasting/models/model.ts';
import { freshNetwork, recurrent } from '../../../forecasting/models/recurrent.ts';
import { combine } from '../../../forecasting/series/combination.ts';
import { select } from '../../../forecasting/series/selection.ts';
import {
  EVALUATION_HOURS,
  evaluateNetwork,
  type NetworkEvaluation,
  trainNetwork,
} from '../../../forecasting/training/trainer.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import type { Sample } from '../forecast-data.ts';
import { type Forecaster, HORIZON, scoreM4 } from './m4.ts';

/** Score of one model on the last 48 points of M4 Hourly, and its weight in the combination. */
export interface ModelRow {
  readonly model: string;
  readonly owa: number;
  readonly mase: number;
  readonly msPerSeries: number;
  /** Mean weight in the combinations. */
  readonly weight: number;
  /** Number of series in which the model has the highest weight. */
  readonly heaviest: number;
  /** Whether the daemon also uses the model in each epoch. */
  readonly epochs: boolean;
}

/** Number of final points that are excluded from training. They cover all holdouts. */
const UNSEEN = 144;
const WINDOWS = 16_000;
const NETWORK = 'gru';

/** Scores each seasonal model and the neural network. The last row is their combination. */
export function modelTable(samples: readonly Sample[]): ModelRow[] {
  const network = recurrent(NETWORK, trained(samples));
  const models = [...SEASONAL_MODELS, network];
  const weights = new Map<string, number>();
  const heaviest = new Map<string, number>();
  const combined: Forecaster = (values, seasons) => {
    const selection = select(values, seasons, HORIZON, { holdouts: 10 });
    const options = { ...selection.options, challenger: NETWORK };
    const combination = combine(values, models, HORIZON, selection.seasons, options);
    let most = { name: '', weight: 0 };
    for (const one of combination.weights) {
      weights.set(one.name, (weights.get(one.name) ?? 0) + one.weight / samples.length);
      if (one.weight > most.weight) most = one;
    }
    heaviest.set(most.name, (heaviest.get(most.name) ?? 0) + 1);
    return { mean: combination.mean };
  };
  const all = scoreM4(samples, 0, combined);
  const rowOf = (model: Model): ModelRow => {
    const { owa, mase, msPerSeries } = scoreM4(samples, 0, alone(model));
    const own = { weight: weights.get(model.name) ?? 0, heaviest: heaviest.get(model.name) ?? 0 };
    return {
      model: model.name,
      owa,
      mase,
      msPerSeries,
      ...own,
      epochs: EPOCH_MODELS.includes(model) || model === network,
    };
  };
  const { owa, mase, msPerSeries } = all;
  return [
    ...models.map(rowOf),
    { model: 'combination', owa, mase, msPerSeries, weight: 1, heaviest: samples.length, epochs: true },
  ];
}

export const modelLine = ({ model, owa, mase, msPerSeries, weight, heaviest, epochs }: ModelRow): string =>
  `${model.padEnd(24)} OWA ${owa.toFixed(4)}  MASE ${mase.toFixed(3)}  ${msPerSeries.toFixed(2)} ms  ` +
  `mean weight ${weight.toFixed(3)}  heaviest in ${heaviest}${epochs ? '  (also in epochs)' : ''}`;

const alone =
  (model: Model): Forecaster =>
  (values, seasons) => ({
    mean: model
      .forecast({ values, origins: [values.length], horizon: HORIZON, seasons })[0]!
      .map((value) => Math.max(0, value)),
  });

function trained(samples: readonly Sample[]): Float64Array {
  const seen = samples.map(({ values }) => values.slice(0, values.length - UNSEEN));
  return trainNetwork(freshNetwork(seededRandom(3)), seen, WINDOWS, seededRandom(4));
}

/** Backtests as the daemon does: trains on two weeks except the last day, then forecasts that day six hours ahead. */
export function networkBacktest(samples: readonly Sample[], shift: number): NetworkEvaluation {
  const series = samples.map(({ id, values }) => {
    const end = values.length - shift;
    return { id, startMs: 0, stepMs: 3_600_000, values: values.slice(end - 14 * 24, end) };
  });
  const seen = series.map(({ values }) => values.slice(0, -EVALUATION_HOURS));
  const parameters = trainNetwork(freshNetwork(seededRandom(3)), seen, WINDOWS, seededRandom(4));
  return evaluateNetwork(series, parameters);
}
