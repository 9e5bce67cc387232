export interface Rate {
  readonly perSecond: number;
  /** Number of tokens in a full bucket. */
  readonly burst: number;
}

/** A token bucket, full at first. Times are ms of one clock. */
export class TokenBucket {
  #rate: Rate;
  #tokens: number;
  #filledAt: number;

  constructor(rate: Rate, now: number) {
    this.#rate = rate;
    this.#tokens = rate.burst;
    this.#filledAt = now;
  }

  /** Number of tokens now. Negative if `spend` has taken more than there were. */
  available(now: number): number {
    const { perSecond, burst } = this.#rate;
    const filled = this.#tokens + (Math.max(0, now - this.#filledAt) * perSecond) / 1_000;
    this.#tokens = Math.min(burst, filled);
    this.#filledAt = now;
    return this.#tokens;
  }

  /** Number of tokens that are missing from a full bucket. */
  used(now: number): number {
    return this.#rate.burst - this.available(now);
  }

  /** Takes tokens. Returns false, and takes none, if there are too few. */
  take(now: number, tokens = 1): boolean {
    if (this.available(now) < tokens) return false;
    this.#tokens -= tokens;
    return true;
  }

  /** Takes tokens even if there are too few. */
  spend(now: number, tokens: number): void {
    this.#tokens = this.available(now) - tokens;
  }

  /** Returns the time until the bucket has `tokens`, ms. Zero or less if it has them now. */
  delayMs(now: number, tokens = 0): number {
    return (1_000 * (tokens - this.available(now))) / this.#rate.perSecond;
  }

  setRate(rate: Rate, now: number): void {
    this.available(now);
    this.#rate = rate;
  }
}
