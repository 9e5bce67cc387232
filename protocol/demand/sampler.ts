import { TokenBucket } from '../core/token-bucket.ts';

/** Requests per second that a PoP counts one by one, and the seconds for which it saves up that allowance. */
export const COUNTED_PER_SECOND = 250;
const BURST_SECONDS = 8;
/** Each time the allowance is overdrawn by this many further seconds, the sample gets half as dense. */
const HALVING_SECONDS = 0.1;

/**
 * Chooses the requests that count as demand, so that the cost of counting is the same at any load. Below the rate, all
 * of them count. Above it, a random sample does, and each of its requests stands for those that were left out.
 */
export class Sampler {
  readonly #perSecond: number;
  readonly #allowance: TokenBucket;
  readonly #random: () => number;
  #seen = 0;
  /** Number of requests up to the next one that counts. */
  #gap = 1;

  /** @param random returns a number from 0 to below 1 */
  constructor(perSecond: number, random: () => number) {
    this.#perSecond = perSecond;
    this.#allowance = new TokenBucket({ perSecond, burst: BURST_SECONDS * perSecond }, 0);
    this.#random = random;
  }

  /** Returns the number of requests for which one stands, or 0 if it is left out. `now` is monotonic ms. */
  weigh(now: number): number {
    this.#seen += 1;
    const debt = -this.#allowance.available(now);
    if (debt > 0 && this.#seen < this.#gap) return 0;
    const weight = this.#seen;
    this.#seen = 0;
    this.#allowance.spend(now, 1);
    // A fixed gap could always meet the same file of a page.
    const mean = 2 ** (debt / (HALVING_SECONDS * this.#perSecond));
    this.#gap = debt > 0 ? 1 + Math.floor(this.#random() * (2 * mean - 1)) : 1;
    return weight;
  }
}
