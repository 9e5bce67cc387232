import { performance } from 'node:perf_hooks';

// A busy thread learns late that a wait has ended. The origin responds in 2 ms, the event loop gets to that socket after
// 300 ms, and a plain clock would blame the origin. So a timer ticks while requests wait, and its delay shows how far the
// loop is behind. That covers its own work, other processes on its core, and the processor quota of a container.

/** Interval of the timer, real ms. A shorter stall may go unnoticed. */
const TICK_MS = 10;

/** Tells how late a thread handles its events. */
export interface LoopLag {
  /** Measures until the returned function is called. Call that once. */
  watch(): () => void;
  /** Returns how long an event that is handled now may have been ready, ms. It may miss a stall unless it is watched. */
  lagMs(): number;
}

/** Measures the event loop of the calling thread. It has no timer while nothing is watched. */
export class LoopLagMonitor implements LoopLag {
  #watchers = 0;
  /** The time of the next tick, monotonic ms; infinite without a timer. */
  #dueAt = Number.POSITIVE_INFINITY;
  /** The delay of the last tick, and the time that the loop had slept until then, ms. */
  #last = { lateMs: 0, idleMs: 0 };

  watch(): () => void {
    this.#watchers += 1;
    if (this.#dueAt === Number.POSITIVE_INFINITY) this.#schedule(performance.now());
    return this.#unwatch;
  }

  lagMs(): number {
    const { lateMs, idleMs } = this.#last;
    // Timers run before sockets are read, so the events of a long turn follow its late tick, unless the loop has slept since.
    const earlierMs = lateMs > 0 && performance.nodeTiming.idleTime === idleMs ? lateMs : 0;
    return earlierMs + Math.max(0, performance.now() - this.#dueAt);
  }

  readonly #unwatch = (): void => {
    this.#watchers -= 1;
  };

  #schedule(now: number): void {
    this.#dueAt = now + TICK_MS;
    setTimeout(this.#tick, TICK_MS).unref();
  }

  readonly #tick = (): void => {
    const now = performance.now();
    this.#last = { lateMs: now - this.#dueAt, idleMs: performance.nodeTiming.idleTime };
    if (this.#watchers > 0) this.#schedule(now);
    else this.#dueAt = Number.POSITIVE_INFINITY;
  };
}
