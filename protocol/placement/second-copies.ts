import { SPARE } from '../core/ports/entries.ts';

/** Share of a file's worth that a second copy in the same location has. It saves only the way to the next machine. */
const SECOND_COPY_SHARE = 1 / 16;
/** Requests in about the last hour below which no file is hot. */
const HOT_REQUESTS_MIN = 2.5;
/** Weight of the newest eviction in the moving average. */
const BAR_STEP = 0.02;

/** Judges the copies of files that another PoP of the location keeps. They stay only while they are hot. */
export class SecondCopies {
  /** Moving average of the logarithm of the worth of evicted replicas, without spare ones. */
  #logBar = Number.NEGATIVE_INFINITY;

  /** Returns the worth of a second copy, from the worth that the only one would have, and its recent requests. */
  utilityOf(utility: number, requests: number): number {
    if (utility === Number.POSITIVE_INFINITY) return utility;
    const second = SECOND_COPY_SHARE * utility;
    return requests >= HOT_REQUESTS_MIN && Math.log(second) >= this.#logBar ? second : SPARE;
  }

  /** Records the worth of an evicted replica. A second copy must be worth more than these. */
  evicted(utility: number): void {
    const log = Math.log(utility);
    if (!Number.isFinite(log)) return;
    this.#logBar = Number.isFinite(this.#logBar) ? this.#logBar + BAR_STEP * (log - this.#logBar) : log;
  }
}
