import { SPEEDS } from './decaying-counts.ts';

/** Number of rates that estimate a resource's demand at a PoP: four local ones, four of other PoPs, one forecast. */
export const RATES = 2 * SPEEDS + 1;

/** Factor by which each new check decays the earlier ones. */
const FADE = 0.9975;
/** Requests that each sum starts with, so that the first checks move the weights little. */
const PRIOR = 4;
/** Requests added to the expected ones when a check is weighted, so that popular resources do not dominate. */
const RARE = 0.1;

/** Initial weight of the forecast. It is small, because the slow counts carry much the same information. */
const FORECAST_WEIGHT = 0.1;

/** Actual and predicted requests, one of each per rate. PoPs exchange these sums. */
export interface RateSums {
  readonly actual: Float64Array;
  readonly predicted: Float64Array;
}

/**
 * How well each rate has predicted requests. The weight of a rate is the actual requests divided by those that it
 * predicted.
 */
export class RateWeights {
  readonly sums: RateSums;
  #weights: Float64Array;

  constructor() {
    // Slow counts start with more weight, by the root of the half-life. The eight counted rates together weigh 1.
    const roots = Float64Array.from({ length: RATES - 1 }, (_, rate) => Math.sqrt(8) ** (rate % SPEEDS));
    const total = roots.reduce((sum, root) => sum + root, 0);
    this.#weights = Float64Array.of(...roots.map((root) => root / total), FORECAST_WEIGHT);
    this.sums = {
      actual: this.#weights.map((weight) => PRIOR * weight),
      predicted: new Float64Array(RATES).fill(PRIOR),
    };
  }

  /** The factor of the agreed forecast in `expected`. */
  get ofForecast(): number {
    return this.#weights[RATES - 1] ?? 0;
  }

  /** Expected requests per second. Never 0, so that an unknown resource can be ranked too. */
  expected(rates: Float64Array): number {
    let sum = 1e-12;
    for (let i = 0; i < RATES; i += 1) sum += (rates[i] ?? 0) * (this.#weights[i] ?? 0);
    return sum;
  }

  /** Compares `rates` with the requests that arrived in the `seconds` after they were noted. */
  check(rates: Float64Array, requests: number, seconds: number): void {
    const { actual, predicted } = this.sums;
    const expected = this.expected(rates);
    const importance = 1 / (RARE + expected * seconds);
    for (let i = 0; i < RATES; i += 1) {
      const rate = rates[i] ?? 0;
      const part = (rate * (this.#weights[i] ?? 0)) / expected;
      actual[i] = (actual[i] ?? 0) * FADE + importance * requests * part;
      predicted[i] = (predicted[i] ?? 0) * FADE + importance * rate * seconds;
    }
  }

  /** Continues with the sums of an earlier run. */
  restore({ actual, predicted }: RateSums): void {
    this.sums.actual.set(actual);
    this.sums.predicted.set(predicted);
    this.replace(weightsOf([this.sums]));
  }

  /** Replaces the weights by those that follow from the sums of all PoPs. */
  replace(weights: Float64Array): void {
    this.#weights = weights;
  }
}

/** Computes each weight as the median over all PoPs, so that one faulty PoP has little influence. */
export function weightsOf(pops: readonly RateSums[]): Float64Array {
  return Float64Array.from({ length: RATES }, (_, rate) => {
    const ratios = pops.map(({ actual, predicted }) => (actual[rate] ?? 0) / (predicted[rate] || 1));
    ratios.sort((a, b) => a - b);
    const middle = ratios.length >> 1;
    const upper = ratios[middle] ?? 0;
    return ratios.length % 2 === 1 ? upper : ((ratios[middle - 1] ?? 0) + upper) / 2;
  });
}
