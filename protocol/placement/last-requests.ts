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

  /** Records requests. They may be older than known ones, because other PoPs report theirs late. */
  add(resource: number, at: number, requests: number): void {
    const count = this.#counts[resource]!;
    this.#counts[resource] = Math.min(KEPT, count + requests);
    const times = this.#of(resource).fill(Number.NEGATIVE_INFINITY, count);
    const place = times.findIndex((time) => time <= at);
    if (place >= 0) times.copyWithin(place + requests, place).fill(at, place, place + requests);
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
