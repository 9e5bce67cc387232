/** Concurrent requests that the warming of all PoPs sends to one origin, and the most that one PoP sends. */
const CLUSTER_MAX = 8;
const POP_MAX = 4;
/** First and longest pause after an error, ms. */
const PAUSE_MIN_MS = 1_000;
const PAUSE_MAX_MS = 60_000;
/** A response is slow if its first byte takes this many times longer than usual, and at least this much longer, ms. */
const SLOW_FACTOR = 3;
const SLOW_MIN_MS = 250;

/** Returns the most concurrent requests of one among `pops` PoPs. */
export const concurrencyOf = (pops: number): number => Math.min(POP_MAX, Math.ceil(CLUSTER_MAX / pops));

/**
 * Decides how many requests warming may send to an origin, which has often just been restarted. It starts with one, adds
 * more while responses are prompt, and returns to one, with pauses, when they are slow or fail. Times are monotonic ms.
 */
export class OriginPace {
  readonly #usualMs: number;
  #window = 1;
  #pauseMs = 0;
  #resumesAt = 0;

  /** `usualMs`: the time to the origin's first byte before the purge. */
  constructor(usualMs: number) {
    this.#usualMs = usualMs;
  }

  /** No request may start before this time. */
  get resumesAt(): number {
    return this.#resumesAt;
  }

  concurrency(pops: number): number {
    return Math.min(Math.floor(this.#window), concurrencyOf(pops));
  }

  /** Records a response other than 5xx, 408 or 429. After a slow one, warming pauses for as long as it took. */
  responded(firstByteMs: number, now: number): void {
    const isSlow = firstByteMs > Math.max(SLOW_FACTOR * this.#usualMs, this.#usualMs + SLOW_MIN_MS);
    this.#pauseMs = 0;
    this.#window = isSlow ? 1 : Math.min(POP_MAX, this.#window + 1 / this.#window);
    if (isSlow) this.#pause(firstByteMs, now);
  }

  /** Records a 5xx, 408 or 429, or a request without a response. `retryAfterMs`: what the origin asks for. */
  failed(now: number, retryAfterMs = 0): void {
    this.#window = 1;
    // Concurrent requests fail together, and count once.
    if (now >= this.#resumesAt) this.#pauseMs = Math.max(PAUSE_MIN_MS, 2 * this.#pauseMs);
    this.#pause(Math.max(this.#pauseMs, retryAfterMs), now);
  }

  #pause(ms: number, now: number): void {
    this.#resumesAt = Math.max(this.#resumesAt, now + Math.min(PAUSE_MAX_MS, ms));
  }
}
