import { moveToNow } from '../core/clock-steps.ts';

/** Number of requests that are kept per resource, and thus the most periods for which demand outlasts its end. */
const KEPT = 4;

/**
 * The times of the last requests for numbered resources, s. They show demand on any time scale from the second request
 * on, whereas `DecayingCounts` need minutes to reach the true rate.
 */
export class LastRequests {
  /** `KEPT` times per resource, newest first. Only those in `#counts` are set, so unused numbers take no memory. */
  readonly #times: Float64Array;
  readonly #counts: Uint8Array;

  constructor(capacity: number) {
    this.#times = new Float64Array(KEPT * capacity);
    this.#counts = new Uint8Array(capacity);
  }

  /**
   * Records the requests of the `span` before `until`. A summary states only their number, so they count as evenly spread
   * from its start. At its end, the few requests of a whole epoch would look like a crowd.
   */
  add(resource: number, until: number, requests: number, span = 0): void {
    for (let nth = 1; nth <= Math.min(KEPT, requests); nth += 1)
      this.#insert(resource, until - (nth * span) / requests);
  }

  /** A request may be older than known ones, because other PoPs report theirs late. */
  #insert(resource: number, at: number): void {
    const count = this.#counts[resource] ?? 0;
    this.#counts[resource] = Math.min(KEPT, count + 1);
    const times = this.#of(resource).fill(Number.NEGATIVE_INFINITY, count);
    const place = times.findIndex((time) => time <= at);
    if (place >= 0) times.copyWithin(place + 1, place)[place] = at;
  }

  /** Whether the last n periods had at least n requests, for some n above 1. A single request predicts nothing. */
  recursWithin(resource: number, period: number, now: number): boolean {
    return this.#of(resource).some((time, i) => i > 0 && now - time <= (i + 1) * period);
  }

  clear(resource: number): void {
    this.#counts[resource] = 0;
  }

  #of(resource: number): Float64Array {
    return this.#times.subarray(KEPT * resource, KEPT * resource + this.#counts[resource]!);
  }

  /** See `Utility.setBack`. */
  setBack(now: number): void {
    moveToNow(this.#times, now);
  }
}
