import type { Random } from '../../protocol/core/ports/random.ts';
import type { Model } from './model.ts';

/** Number of hidden units. */
const UNITS = 16;
/**
 * Number of inputs: the previous value, those one short and one long season ago, and the difference of the previous one
 * to its season.
 */
const INPUTS = 4;
/** Number of short seasons before an origin that initialize the state. */
const WARM_SEASONS = 3;
/** Maximum absolute normalized value. Beyond it, a forecast has diverged. */
const BOUND = 8;
const GATE = UNITS * (INPUTS + UNITS + 1);
/** Number of parameters: three gates, output weights of the state and of the inputs, and a constant. */
export const PARAMETERS = 3 * GATE + UNITS + INPUTS + 1;

/** Positions in the parameters. Each gate has input weights, state weights and biases. The output weights follow. */
const OUT_STATE = 3 * GATE;
const OUT_INPUT = OUT_STATE + UNITS;
const OUT_CONSTANT = OUT_INPUT + INPUTS;

/** Maximum initial weight. */
const WEIGHT = 0.2;

/** Untrained parameters: small random gates, and output weights that make a simple seasonal forecast. */
export function freshNetwork(random: Random): Float64Array<ArrayBuffer> {
  const parameters = Float64Array.from({ length: PARAMETERS }, () => WEIGHT * (2 * random.float() - 1));
  parameters.set([0, 0.5, 0.5, 0.5, 0], OUT_INPUT);
  return parameters;
}

/** The intermediate results of one step, which `backward` needs. */
export interface Step {
  readonly input: Float64Array;
  readonly before: Float64Array;
  readonly update: Float64Array;
  readonly reset: Float64Array;
  /** State part of the candidate before the reset gate. */
  readonly inner: Float64Array;
  readonly candidate: Float64Array;
  readonly after: Float64Array;
}

export function newStep(): Step {
  const of = (length: number) => new Float64Array(length);
  return {
    input: of(INPUTS),
    before: of(UNITS),
    update: of(UNITS),
    reset: of(UNITS),
    inner: of(UNITS),
    candidate: of(UNITS),
    after: of(UNITS),
  };
}

/** Normalizes a series: logarithms with mean 0 and standard deviation 1 in the last season before `origin`. */
export function normalized(values: Float64Array, origin: number, season: number) {
  let mean = 0;
  for (let t = 0; t < origin; t++) mean += values[t]! / origin;
  const offset = 0.02 * (mean > 0 ? mean : 1);
  const logs = new Float64Array(values.length);
  for (let t = 0; t < logs.length; t++) logs[t] = Math.log(values[t]! + offset);
  const from = Math.max(0, origin - season);
  let center = 0;
  for (let t = from; t < origin; t++) center += logs[t]! / (origin - from);
  let spread = 0;
  for (let t = from; t < origin; t++) spread += ((logs[t]! - center) * (logs[t]! - center)) / (origin - from);
  const scale = Math.max(0.05, Math.sqrt(spread));
  for (let t = 0; t < logs.length; t++)
    logs[t] = Math.max(-BOUND, Math.min(BOUND, (logs[t]! - center) / scale));
  return { x: logs, back: (y: number) => Math.exp(y * scale + center) - offset };
}

/** Computes one step of the network (GRU, Cho et al. 2014) and returns the forecast for position `t` of `x`. */
export function forward(
  parameters: Float64Array,
  step: Step,
  x: Float64Array,
  t: number,
  short: number,
  long: number,
): number {
  const { input, before, update, reset, inner, candidate, after } = step;
  input[0] = x[t - 1]!;
  input[1] = x[t - short]!;
  input[2] = x[t - long]!;
  input[3] = x[t - 1]! - x[t - 1 - short]!;
  for (let u = 0; u < UNITS; u++) {
    update[u] = 1 / (1 + Math.exp(-gate(parameters, 0, u, input, before)));
    reset[u] = 1 / (1 + Math.exp(-gate(parameters, GATE, u, input, before)));
    inner[u] = stateSum(parameters, 2 * GATE, u, before);
    const raw = inputSum(parameters, 2 * GATE, u, input) + reset[u]! * inner[u]!;
    candidate[u] = Math.tanh(raw);
    after[u] = (1 - update[u]!) * candidate[u]! + update[u]! * before[u]!;
  }
  let y = parameters[OUT_CONSTANT]!;
  for (let u = 0; u < UNITS; u++) y += parameters[OUT_STATE + u]! * after[u]!;
  for (let i = 0; i < INPUTS; i++) y += parameters[OUT_INPUT + i]! * input[i]!;
  return y;
}

const gate = (p: Float64Array, base: number, u: number, input: Float64Array, state: Float64Array) =>
  inputSum(p, base, u, input) + stateSum(p, base, u, state);

function inputSum(p: Float64Array, base: number, u: number, input: Float64Array): number {
  const row = base + u * INPUTS;
  let sum = p[base + UNITS * (INPUTS + UNITS) + u]!;
  for (let i = 0; i < INPUTS; i++) sum += p[row + i]! * input[i]!;
  return sum;
}

function stateSum(p: Float64Array, base: number, u: number, state: Float64Array): number {
  const row = base + UNITS * INPUTS + u * UNITS;
  let sum = 0;
  for (let k = 0; k < UNITS; k++) sum += p[row + k]! * state[k]!;
  return sum;
}

/**
 * Adds the gradient of one step to `gradient`, from the errors of its output and state. Returns the error of the
 * previous state.
 */
export function backward(
  parameters: Float64Array,
  gradient: Float64Array,
  step: Step,
  outputError: number,
  stateError: Float64Array,
): Float64Array<ArrayBuffer> {
  const { input, before, update, reset, inner, candidate, after } = step;
  gradient[OUT_CONSTANT]! += outputError;
  for (let i = 0; i < INPUTS; i++) gradient[OUT_INPUT + i]! += outputError * input[i]!;
  const past = new Float64Array(UNITS);
  for (let u = 0; u < UNITS; u++) {
    gradient[OUT_STATE + u]! += outputError * after[u]!;
    const error = stateError[u]! + outputError * parameters[OUT_STATE + u]!;
    past[u]! += error * update[u]!;
    const candidateError = error * (1 - update[u]!) * (1 - candidate[u]! * candidate[u]!);
    const updateError = error * (before[u]! - candidate[u]!) * update[u]! * (1 - update[u]!);
    const resetError = candidateError * inner[u]! * reset[u]! * (1 - reset[u]!);
    spread(parameters, gradient, 0, u, updateError, updateError, step, past);
    spread(parameters, gradient, GATE, u, resetError, resetError, step, past);
    spread(parameters, gradient, 2 * GATE, u, candidateError, candidateError * reset[u]!, step, past);
  }
  return past;
}

/** Adds the gradient of one unit of a gate, and its part of the error of the previous state. */
function spread(
  p: Float64Array,
  gradient: Float64Array,
  base: number,
  u: number,
  inputError: number,
  stateError: number,
  { input, before }: Step,
  past: Float64Array,
): void {
  gradient[base + UNITS * (INPUTS + UNITS) + u]! += inputError;
  for (let i = 0; i < INPUTS; i++) gradient[base + u * INPUTS + i]! += inputError * input[i]!;
  const row = base + UNITS * INPUTS + u * UNITS;
  for (let k = 0; k < UNITS; k++) {
    gradient[row + k]! += stateError * before[k]!;
    past[k]! += stateError * p[row + k]!;
  }
}

/** A small neural network, trained on many series by `trainNetwork`. Needs two seasons. */
export function recurrent(name: string, parameters: Float64Array): Model {
  return {
    name,
    needs: (seasons) => {
      const [short, long] = seasons;
      return short === undefined || long === undefined
        ? Number.POSITIVE_INFINITY
        : long + (WARM_SEASONS + 1) * short + 1;
    },
    forecast({ values, origins, horizon, seasons }) {
      const short = seasons[0] ?? 1;
      const long = seasons[1] ?? short;
      return origins.map((origin) => {
        const known = new Float64Array(origin + horizon);
        known.set(values.subarray(0, origin));
        const { x, back } = normalized(known, origin, long);
        const step = newStep();
        const out = new Float64Array(horizon);
        for (let t = origin - WARM_SEASONS * short; t < origin + horizon; t++) {
          const y = forward(parameters, step, x, t, short, long);
          step.before.set(step.after);
          if (t < origin) continue;
          x[t] = Math.max(-BOUND, Math.min(BOUND, y));
          out[t - origin] = back(x[t]!);
        }
        return out;
      });
    },
  };
}
