import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Signal } from '../messages/cancellation.ts';
import { during, type Stopwatch } from '../messages/stopwatch.ts';

// The cache lock, like `proxy_cache_lock` in nginx. Requests wait for the first one, which protects the origin from a
// crowd. But that request may hang, or be a long poll, which answers only the requests that the origin has received.
//
// So they wait for one interval, and then all go. If the URL is known to be cacheable, the origin may only be slow, and
// the crowd would slow it further. Then one request goes after the first interval, two more after the second, four after
// the third, and so on. The first of them that ends releases all others.

export interface LockWaiter {
  readonly isCacheable: boolean;
  /** Aborts when the request no longer waits, so that it uses up no turn. */
  readonly signal?: Signal | undefined;
  readonly stopwatch?: Stopwatch | undefined;
}

/** Lets the requests for one response wait for each other. It knows nothing of HTTP. */
export class Lock<Result> {
  readonly #clock: Clock;
  readonly #intervalMs: number;
  readonly #released = Promise.withResolvers<Result>();
  /** In the order of their arrival. */
  #waiting: (LockWaiter & { go(): void })[] = [];
  /** Monotonic ms. */
  #takenAt: number | undefined;
  /** Number of requests that have gone, with the first. */
  #gone = 1;
  #cancelTimer: (() => void) | undefined;
  isReleased = false;

  constructor(clock: Clock, intervalMs: number) {
    this.#clock = clock;
    this.#intervalMs = intervalMs;
  }

  /** Starts the first interval, unless it has begun. Returns the result with which the lock will be released. */
  take(): Promise<Result> {
    this.#takenAt ??= this.#clock.monotonic();
    return this.#released.promise;
  }

  /** Waits for the release. Returns `undefined` if it is the turn of this request before, or if it has left. */
  join({ isCacheable, signal, stopwatch }: LockWaiter): Promise<Result | undefined> {
    const released = this.take();
    if (this.isReleased) return released;
    if (signal?.aborted || this.#takesTurn(isCacheable)) return Promise.resolve(undefined);
    const { promise, resolve } = Promise.withResolvers<Result | undefined>();
    const go = () => resolve(undefined);
    this.#waiting.push({ isCacheable, signal, go });
    this.#cancelTimer ??= this.#awaitInterval();
    signal?.addEventListener('abort', go);
    void released.then(resolve);
    return during(stopwatch, 'collapsed', promise).finally(() => signal?.removeEventListener('abort', go));
  }

  /** Only the first call counts. */
  release(result: Result): void {
    this.isReleased = true;
    this.#waiting = [];
    this.#cancelTimer?.();
    this.#released.resolve(result);
  }

  get #elapsedMs(): number {
    return this.#clock.monotonic() - (this.#takenAt ?? 0);
  }

  #takesTurn(isCacheable: boolean): boolean {
    if (this.#elapsedMs < this.#intervalMs) return false;
    if (isCacheable && this.#gone >= 2 ** Math.floor(this.#elapsedMs / this.#intervalMs)) return false;
    this.#gone += 1;
    return true;
  }

  #awaitInterval(): () => void {
    return this.#clock.after(Math.ceil(this.#intervalMs - (this.#elapsedMs % this.#intervalMs)), () => {
      for (const waiter of this.#waiting.splice(0)) {
        if (waiter.signal?.aborted || this.#takesTurn(waiter.isCacheable)) waiter.go();
        else this.#waiting.push(waiter);
      }
      this.#cancelTimer = this.#waiting.length > 0 ? this.#awaitInterval() : undefined;
    });
  }
}
