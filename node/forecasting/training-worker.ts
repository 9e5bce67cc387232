import { setPriority } from 'node:os';
import { parentPort } from 'node:worker_threads';
import { count } from '../../forecasting/demand/history.ts';
import { freshNetwork } from '../../forecasting/models/recurrent.ts';
import {
  EVALUATION_HOURS,
  evaluateNetwork,
  type TrainingWorker,
  trainNetwork,
} from '../../forecasting/training/trainer.ts';
import { seededRandom } from '../../protocol/core/ports/random.ts';
import { exposeThread } from '../platform/threads.ts';

const LEAST_PRIORITY = 19;
/** Maximum number of series that the evaluation forecasts: some seconds of one core. */
const BACKTEST_SERIES_MAX = 256;

const worker: TrainingWorker = {
  train(series, { seed, windows, initial }) {
    const random = seededRandom(seed);
    const seen = series.map(({ values }) => Float64Array.from(values.slice(0, -EVALUATION_HOURS), count));
    const parameters = trainNetwork(initial ?? freshNetwork(random), seen, windows, random);
    return { parameters, backtest: evaluateNetwork(series.slice(0, BACKTEST_SERIES_MAX), parameters) };
  },
};

if (parentPort !== null) {
  // Only Linux has priorities per thread; elsewhere this would slow down the whole process.
  if (process.platform === 'linux') setPriority(0, LEAST_PRIORITY);
  exposeThread(() => worker);
}
