/** Background requests of one PoP that may await the responses of one origin. */
export const BACKGROUND_MAX = 64;
/** Longest time for which Retry-After pauses all of them, ms. */
const RETRY_AFTER_MAX_MS = 300_000;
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

/** A pause that doubles with each failure in a row. */
class Backoff {
  until = 0;
  #lastMs = 0;

  failed(now: number): void {
    // Double the pause only after the last one has ended, so that concurrent requests that fail together count once.
    if (now >= this.until) this.#lastMs = Math.min(PAUSE_MAX_MS, Math.max(PAUSE_MIN_MS, 2 * this.#lastMs));
    this.extend(now + this.#lastMs);
  }

  succeeded(): void {
    this.#lastMs = 0;
  }

  extend(until: number): void {
    this.until = Math.max(this.until, until);
  }
}

/**
 * Decides when one origin gets background requests, and how many at once. Times are monotonic ms.
 *
 * All of them pause when the origin asks for that, and then begin again with one. Warming is more careful, because it
 * follows a deploy: it always begins with one request, and also rests after errors and slow responses.
 */
export class OriginPace {
  readonly #pause = new Backoff();
  readonly #rest = new Backoff();
  #window = BACKGROUND_MAX;
  #warmingWindow = 1;
  #usualMs = Number.POSITIVE_INFINITY;

  /** No background request may start before this time. */
  get resumesAt(): number {
    return this.#pause.until;
  }

  /** Number of background requests that may await their responses. */
  get concurrency(): number {
    return this.#window;
  }

  /** Records the response to a background request. `retryAfterMs` is 0 unless it has that field. */
  responded(status: number, retryAfterMs: number, now: number): void {
    if (status === 429 || status === 503 || (status >= 400 && retryAfterMs > 0))
      this.pause(retryAfterMs, now);
    // A response to a request from before the pause does not show that the origin has recovered.
    else if (now >= this.resumesAt) {
      this.#pause.succeeded();
      this.#window = Math.min(BACKGROUND_MAX, this.#window + 1);
    }
  }

  /** Pauses for the time that the origin has asked for, or else backs off. */
  pause(retryAfterMs: number, now: number): void {
    this.#window = 1;
    if (retryAfterMs > 0) this.#pause.extend(now + Math.min(RETRY_AFTER_MAX_MS, retryAfterMs));
    else this.#pause.failed(now);
  }

  /** `usualMs`: the time to the origin's first byte before the purge. */
  beginWarming(usualMs: number): void {
    this.#usualMs = usualMs;
    this.#warmingWindow = 1;
  }

  get warmingResumesAt(): number {
    return Math.max(this.resumesAt, this.#rest.until);
  }

  warmingConcurrency(pops: number): number {
    return Math.min(Math.floor(this.#warmingWindow), concurrencyOf(pops));
  }

  /** Records a response other than 5xx, 408 or 429. After a slow one, warming rests for as long as it took. */
  warmed(firstByteMs: number, now: number): void {
    const isSlow = firstByteMs > Math.max(SLOW_FACTOR * this.#usualMs, this.#usualMs + SLOW_MIN_MS);
    this.#rest.succeeded();
    this.#warmingWindow = isSlow ? 1 : Math.min(POP_MAX, this.#warmingWindow + 1 / this.#warmingWindow);
    if (isSlow) this.#rest.extend(now + Math.min(PAUSE_MAX_MS, firstByteMs));
  }

  /** Records a 5xx, 408 or 429, or a request without a response. */
  warmingFailed(now: number): void {
    this.#warmingWindow = 1;
    this.#rest.failed(now);
  }
}
