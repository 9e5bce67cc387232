import * as v from 'valibot';
import { lasts } from '../../protocol/core/clock-steps.ts';
import { codeOf } from '../../protocol/core/errors.ts';
import { sum } from '../../protocol/core/math/sum.ts';
import type { Table } from '../../protocol/core/ports/database.ts';
import type { Random } from '../../protocol/core/ports/random.ts';
import type { Thread } from '../../protocol/core/ports/threads.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { History } from '../../protocol/demand/history.ts';
import { trimmed } from '../demand/history.ts';
import { NETWORK_LEAST, seasonalForecast } from '../demand/seasonal.ts';
import { backward, forward, newStep, normalized, PARAMETERS, type Step } from '../models/recurrent.ts';
import { valueAt } from '../models/vectors.ts';
import type { Series } from '../series/series.ts';

/** Seasons of hourly series, in steps: day and week. */
const DAY = 24;
const WEEK = 168;
/** Hours of a training window, four days. */
const WINDOW = 96;
/** Hours at the start of a window that only warm up the state of the network: their errors do not count. */
const WARM = 24;
/** Shortest series that holds a window and the lagged inputs before it, hours. */
const HOURS_LEAST = WEEK + DAY + 1 + WINDOW;
/** Windows of one training, some eight seconds of one core. More windows gain little on M4. */
const WINDOWS = 16_000;

/** Adam (Kingma and Ba 2015) with a learning rate that falls to zero along a smooth step. */
const RATE = 0.01;
const MOMENTUM = 0.9;
const SQUARES = 0.999;
const EPSILON = 1e-8;
/** Windows whose gradients make one step. */
const BATCH = 8;
/** Errors above this count linearly (Huber 1964), so that a spike does not steer the network. */
const HUBER = 0.3;
/** Longest gradient of a batch. */
const GRADIENT_MAX = 1;

/**
 * Trains a network on windows drawn from many hourly series, one step ahead, by backpropagation through time. The same
 * series and randomness give the same parameters. Leaves out series that are too short for a window, and returns
 * `initial` if all of them are.
 */
export function trainNetwork(
  initial: Float64Array,
  series: readonly Float64Array[],
  windows: number,
  random: Random,
): Float64Array<ArrayBuffer> {
  const usable = series.filter((values) => values.length >= HOURS_LEAST);
  const parameters = Float64Array.from(initial);
  if (usable.length === 0) return parameters;
  const gradient = new Float64Array(PARAMETERS);
  const first = new Float64Array(PARAMETERS);
  const second = new Float64Array(PARAMETERS);
  const steps = Array.from({ length: WINDOW }, newStep);
  let firstPower = 1;
  let secondPower = 1;
  const rounds = Math.ceil(windows / BATCH);
  for (let round = 1; round <= rounds; round++) {
    gradient.fill(0);
    for (let k = 0; k < BATCH; k++) {
      const values = usable[Math.floor(random.float() * usable.length)];
      if (!values) continue;
      const end = HOURS_LEAST + Math.floor(random.float() * (values.length - HOURS_LEAST + 1));
      const { x } = normalized(values.subarray(0, end), end - WINDOW, WEEK);
      backpropagate(parameters, gradient, steps, x, end - WINDOW);
    }
    const left = 1 - round / rounds;
    const rate = RATE * left * left * (3 - 2 * left);
    let norm = 0;
    for (let i = 0; i < PARAMETERS; i++) {
      gradient[i] = gradient[i]! / (BATCH * (WINDOW - WARM));
      norm += gradient[i]! * gradient[i]!;
    }
    const shrink = Math.min(1, GRADIENT_MAX / (Math.sqrt(norm) + EPSILON));
    firstPower *= MOMENTUM;
    secondPower *= SQUARES;
    const firstBias = 1 - firstPower;
    const secondBias = 1 - secondPower;
    for (let i = 0; i < PARAMETERS; i++) {
      const g = gradient[i]! * shrink;
      first[i] = MOMENTUM * first[i]! + (1 - MOMENTUM) * g;
      second[i] = SQUARES * second[i]! + (1 - SQUARES) * g * g;
      parameters[i] =
        valueAt(parameters, i) -
        (rate * (first[i]! / firstBias)) / (Math.sqrt(second[i]! / secondBias) + EPSILON);
    }
  }
  return parameters;
}

/** Adds the gradient of one window that begins at `start`. */
function backpropagate(
  parameters: Float64Array,
  gradient: Float64Array,
  steps: readonly Step[],
  x: Float64Array,
  start: number,
): void {
  const errors = new Float64Array(steps.length);
  for (const [k, step] of steps.entries()) {
    const previous = steps[k - 1];
    if (previous) step.before.set(previous.after);
    else step.before.fill(0);
    const error = forward(parameters, step, x, start + k, DAY, WEEK) - valueAt(x, start + k);
    if (k >= WARM) errors[k] = Math.max(-HUBER, Math.min(HUBER, error));
  }
  let stateError: Float64Array = newStep().after;
  for (const [k, step] of [...steps.entries()].reverse()) {
    stateError = backward(parameters, gradient, step, valueAt(errors, k), stateError);
  }
}

/** Forecast errors without and with a neural network, for hours that its training left out. */
export interface NetworkEvaluation {
  /** Number of series that were forecast. */
  readonly series: number;
  /** Mean absolute error over the mean of each series, averaged over series, without the network and with it. */
  readonly without: number;
  readonly with: number;
}

/** Newest hours of each series. Training leaves them out, and the evaluation forecasts them. */
export const EVALUATION_HOURS = 24;
/** Hours ahead: as far as the curves of an epoch reach. */
const AHEAD = 6;

/**
 * Forecasts the last day of hourly series as an epoch does, with and without a network, from four origins. Leaves out
 * series that are too short or too quiet for a seasonal forecast.
 */
export function evaluateNetwork(series: readonly Series[], network: Float64Array): NetworkEvaluation {
  let tried = 0;
  const sums = { without: 0, with: 0 };
  for (const { id, startMs, stepMs, values } of series) {
    const n = values.length;
    const errors = { without: 0, with: 0 };
    let judged = 0;
    for (let origin = n - EVALUATION_HOURS; origin + AHEAD <= n; origin += AHEAD) {
      const now = startMs + origin * stepMs;
      const request = { now, windowMs: stepMs, horizonMs: AHEAD * stepMs, level: 0.9 };
      const ring = { start: startMs, stepMs, values: values.slice(0, origin) };
      const plain = seasonalForecast(id, ring, request)?.curve?.values;
      const assisted = seasonalForecast(id, ring, { ...request, network })?.curve?.values;
      if (plain === undefined || assisted === undefined) break;
      for (const [h, actual] of values.slice(origin, origin + AHEAD).entries()) {
        errors.without += Math.abs(actual - (plain[h] ?? Number.NaN));
        errors.with += Math.abs(actual - (assisted[h] ?? Number.NaN));
      }
      judged += AHEAD;
    }
    const total = sum(values);
    if (judged < EVALUATION_HOURS || total <= 0) continue;
    tried++;
    sums.without += errors.without / judged / (total / n);
    sums.with += errors.with / judged / (total / n);
  }
  return {
    series: tried,
    without: tried > 0 ? sums.without / tried : 0,
    with: tried > 0 ? sums.with / tried : 0,
  };
}

/** Maximum number of series of one training. More add nothing for a thousand parameters, and cost memory. */
const SERIES_MAX = 2_000;

/** The hours of established series that are long and busy enough to learn from, busiest first. */
export function trainingSeries(history: Pick<History, 'established' | 'series'>, now: number): Series[] {
  const found: { series: Series; total: number }[] = [];
  for (const { resource, region } of history.established()) {
    const ring = history.series(resource.key16, region.region, 'hour', now);
    if (ring === undefined) continue;
    // The hour of the first request is not whole.
    const { start, stepMs, values } = trimmed(ring, region.first + ring.stepMs);
    if (values.length < HOURS_LEAST + EVALUATION_HOURS) continue;
    const total = sum(values);
    if (total < NETWORK_LEAST * values.length) continue;
    found.push({ series: { id: resource.key16 + region.region, startMs: start, stepMs, values }, total });
  }
  return found
    .sort((a, b) => b.total - a.total || (a.series.id < b.series.id ? -1 : 1))
    .slice(0, SERIES_MAX)
    .map(({ series }) => series);
}

/** The object that the training thread exposes. */
export interface TrainingWorker {
  /** Trains on all but the last day of hourly series, from `initial` or from scratch, and forecasts that day. */
  train(
    series: readonly Series[],
    options: { readonly seed: number; readonly windows: number; readonly initial: Float64Array | undefined },
  ): { readonly parameters: SavedNetwork['parameters']; readonly backtest: NetworkEvaluation };
}

const number = v.pipe(v.number(), v.finite());

/** The schema of the network on disk. */
export const SAVED_NETWORK = v.strictObject({
  parameters: v.pipe(
    v.instance(Float64Array),
    v.check((values) => values.length === PARAMETERS && values.every(Number.isFinite), 'of another shape'),
  ),
  /** Demand time of its training, ms. */
  trainedAt: number,
  /** Its backtest. The name is part of the stored record. */
  trial: v.strictObject({ series: number, without: number, with: number }),
});
export type SavedNetwork = v.InferOutput<typeof SAVED_NETWORK>;

export interface NetworkTrainerDeps extends Pick<World, 'clock' | 'log' | 'metrics' | 'random'> {
  readonly table: Pick<Table<SavedNetwork>, 'get' | 'put'>;
  startTrainingThread(): Thread<TrainingWorker>;
}

/** For `status` and `accuracy`. */
export interface NetworkStatus {
  readonly state: 'none' | 'in-use' | 'training';
  /** Demand time of the training of the network in use, ms. */
  readonly trainedAt: number | undefined;
  readonly backtest: NetworkEvaluation | undefined;
  /** Trainings since the start, by outcome. */
  readonly adopted: number;
  readonly refused: number;
  readonly failed: number;
}

/** Row of the table. */
const KEY = 'network';
/** Demand time between trainings, ms. */
const EVERY_MS = 86_400_000;
/** Demand time until the next attempt if there was too little to learn from, ms. */
const RETRY_MS = EVERY_MS / 24;
/**
 * Minimum time between attempts, real ms, because demand time may run faster and a training takes a core for seconds.
 */
const REST_MS = 3_600_000;
/** Minimum number of training series. With fewer, the neural network overfits. */
const SERIES_LEAST = 24;
/** Minimum share by which a network must lower the error on hours that it has not seen. */
const GAIN = 0.002;

/**
 * Keeps one neural network for all series. Restores it from disk, trains a new one once a day in a thread of its own,
 * and adopts that one only if forecasts were better with it. Forecasts never wait for a training and do not need one.
 */
export class NetworkTrainer {
  readonly #deps: NetworkTrainerDeps;
  readonly #windows: number;
  #saved: SavedNetwork | undefined;
  /** Earliest demand time and earliest monotonic time of the next attempt. */
  #dueAt = Number.NEGATIVE_INFINITY;
  #restUntil = Number.NEGATIVE_INFINITY;
  #training: Promise<void> | undefined;
  #thread: Thread<TrainingWorker> | undefined;
  #closed = false;
  readonly #outcomes = { adopted: 0, refused: 0, failed: 0 };

  private constructor(deps: NetworkTrainerDeps, windows: number) {
    this.#deps = deps;
    this.#windows = windows;
  }

  /** Restores the network on disk. */
  static async open(deps: NetworkTrainerDeps, windows = WINDOWS): Promise<NetworkTrainer> {
    const trainer = new NetworkTrainer(deps, windows);
    const saved = await deps.table.get(KEY);
    if (saved) {
      trainer.#saved = saved;
      trainer.#dueAt = saved.trainedAt + EVERY_MS;
    }
    return trainer;
  }

  /** Parameters of the network in use. */
  get parameters(): Float64Array | undefined {
    return this.#saved?.parameters;
  }

  get status(): NetworkStatus {
    const state = this.#training ? 'training' : this.#saved ? 'in-use' : 'none';
    return { state, trainedAt: this.#saved?.trainedAt, backtest: this.#saved?.trial, ...this.#outcomes };
  }

  /**
   * Starts a training if one is due. Resolves when no training is in progress.
   *
   * @param now demand time, ms
   * @param series returns what `trainingSeries` found; called only if a training is due
   */
  async consider(now: number, series: () => Promise<readonly Series[]>): Promise<void> {
    const real = this.#deps.clock.monotonic();
    if (!this.#training && !this.#closed && !lasts(this.#dueAt, EVERY_MS, now) && real >= this.#restUntil) {
      this.#dueAt = now + EVERY_MS;
      this.#restUntil = real + REST_MS;
      this.#training = this.#train(now, series).finally(() => {
        this.#training = undefined;
      });
    }
    await this.#training;
  }

  /** Cancels a training in progress. */
  async close(): Promise<void> {
    this.#closed = true;
    await this.#thread?.terminate();
    await this.#training;
  }

  async #train(now: number, source: () => Promise<readonly Series[]>): Promise<void> {
    const { table, log, metrics, random } = this.#deps;
    try {
      const series = await source();
      if (series.length < SERIES_LEAST) {
        this.#dueAt = now + RETRY_MS;
        return;
      }
      if (this.#closed) return;
      this.#thread = this.#deps.startTrainingThread();
      const options = { seed: random.uint32(), windows: this.#windows, initial: this.parameters };
      const { parameters, backtest } = await this.#thread.remote.train(series, options);
      const better = backtest.series > 0 && backtest.with < (1 - GAIN) * backtest.without;
      const outcome = better ? 'adopted' : 'refused';
      this.#outcomes[outcome] += 1;
      metrics.count('network_trainings_total', { outcome });
      log.info(`a neural network was trained and ${outcome}`, {
        learnedFrom: series.length,
        triedOn: backtest.series,
        errorWithout: backtest.without,
        errorWith: backtest.with,
      });
      if (!better) return;
      const saved = { parameters, trainedAt: now, trial: backtest };
      this.#saved = saved;
      await table.put(KEY, saved, { sync: true });
    } catch (error) {
      if (this.#closed) return;
      this.#outcomes.failed += 1;
      metrics.count('network_trainings_total', { outcome: 'failed' });
      metrics.count('errors_total', { code: codeOf(error) });
      log.warn('the training of a neural network failed', { code: codeOf(error) });
    } finally {
      await this.#thread?.terminate();
      this.#thread = undefined;
    }
  }
}
