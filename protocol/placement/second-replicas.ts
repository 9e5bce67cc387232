import { SPARE } from '../core/ports/entries.ts';

/** Share of a file's utility that a second replica in the same location has. It saves only one local hop. */
const SECOND_REPLICA_SHARE = 1 / 16;
/** Requests in about the last hour below which no file is hot. */
const HOT_REQUESTS_MIN = 2.5;
/** Weight of the newest eviction in the moving average. */
const BAR_STEP = 0.02;

/** Computes the utility of files whose owner is another PoP of the location. They stay only while they are hot. */
export class SecondReplicas {
  /** Moving average of the logarithm of the utility of evicted replicas, without spare ones. */
  #logBar = Number.NEGATIVE_INFINITY;

  /**
   * Returns the utility of a second replica, from the utility that the only one would have, and its recent requests.
   */
  utilityOf(utility: number, requests: number): number {
    if (utility === Number.POSITIVE_INFINITY) return utility;
    const second = SECOND_REPLICA_SHARE * utility;
    return requests >= HOT_REQUESTS_MIN && Math.log(second) >= this.#logBar ? second : SPARE;
  }

  /** Records the utility of an evicted replica. A second replica must exceed the average of these. */
  evicted(utility: number): void {
    const log = Math.log(utility);
    if (!Number.isFinite(log)) return;
    this.#logBar = Number.isFinite(this.#logBar) ? this.#logBar + BAR_STEP * (log - this.#logBar) : log;
  }
}
