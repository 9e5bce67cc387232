import type { Clock } from '../../../protocol/core/ports/clock.ts';

// The lock timeout of collapsed requests, like `proxy_cache_lock_timeout` in nginx. A fixed value cannot fit all URLs.
// A long poll answers only the requests that the origin has received, so its clients must not wait for each other. But
// if a slow, cacheable file times out, the whole crowd goes to the origin.
//
// So the timeout is `collapseTimeout` plus twice the time that a shareable response is expected to take. If the last
// three new thumbnails of a folder took 4 s each, requests for the next one wait 8 s longer. For a URL that resembles
// no other, they wait only for `collapseTimeout`. Each then sends its own request.
//
// - There is no lock timeout if the response is known to be shareable, for example because the URL has had such a
//   response before. The timeouts of the origin still apply.
// - The time counts from the origin request, so all requests of a fill have the same deadline.
// - The timeout does not apply to the leader, whose fill continues.

/** Limits how long collapsed requests wait for one fill. */
export class LockTimeout {
  readonly #clock: Clock;
  readonly #timeoutMs: number;
  readonly #expectedMs: () => number;
  /** Monotonic ms. */
  #startedAt: number | undefined;
  /** Most fills have no further request, and need no timer. */
  #over: PromiseWithResolvers<undefined> | undefined;
  #cancel: (() => void) | undefined;

  /** `expectedMs` returns the time that a shareable response probably takes. It is infinite if one is sure to come. */
  constructor(clock: Clock, timeoutMs: number, expectedMs: () => number) {
    this.#clock = clock;
    this.#timeoutMs = timeoutMs;
    this.#expectedMs = expectedMs;
  }

  /** Time since the origin was asked, real ms. */
  get elapsedMs(): number {
    const now = this.#clock.monotonic();
    return now - (this.#startedAt ?? now);
  }

  /** Whether a shareable response is expected to take long, and still has time. */
  get expectsDelay(): boolean {
    return this.#expectedMs() > this.#timeoutMs && this.#leftMs > 0;
  }

  get #leftMs(): number {
    return this.#timeoutMs + 2 * this.#expectedMs() - this.elapsedMs;
  }

  /** Reports that the origin is being asked. Until then, the deadlines for other PoPs limit the wait. */
  start(at = this.#clock.monotonic()): void {
    this.#startedAt ??= at;
    this.#schedule();
  }

  /** Returns the result of `work`, or `undefined` if the time is over before. */
  within<T>(work: Promise<T>): Promise<T | undefined> {
    this.#over ??= Promise.withResolvers();
    this.#schedule();
    return Promise.race([work, this.#over.promise]);
  }

  /** Reports that the fill has ended. */
  end(): void {
    this.#cancel?.();
    this.#cancel = ignore;
  }

  #schedule(): void {
    const over = this.#over;
    if (!over || this.#startedAt === undefined || this.#cancel) return;
    const ms = Math.max(0, this.#leftMs);
    this.#cancel = Number.isFinite(ms) ? this.#clock.after(ms, () => over.resolve(undefined)) : ignore;
  }
}

const ignore = (): void => undefined;
