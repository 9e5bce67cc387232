import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import type { TokenBucket } from '../../../protocol/core/token-bucket.ts';

/** Time after which a scan yields to the event loop, and after which it stops, ms. */
export const SLICE_MS = 2;
const SCAN_MS = 500;

/** Runs the steps of one scan in slices, and charges their time to a budget. */
export class ScanTime {
  readonly #clock: Clock;
  readonly #budget: TokenBucket;
  #slices = 0;
  #usedMs = 0;

  constructor(clock: Clock, budget: TokenBucket) {
    this.#clock = clock;
    this.#budget = budget;
  }

  /** Returns undefined once all runs together have taken `SCAN_MS`. */
  async run<T>(steps: Generator<void, T>): Promise<T | undefined> {
    while (this.#slices < SCAN_MS / SLICE_MS) {
      if (this.#usedMs >= SLICE_MS) {
        [this.#slices, this.#usedMs] = [this.#slices + 1, 0];
        await sleep(this.#clock, 0);
      }
      const start = this.#clock.monotonic();
      try {
        const step = steps.next();
        if (step.done) return step.value;
      } finally {
        const now = this.#clock.monotonic();
        this.#usedMs += now - start;
        this.#budget.spend(now, now - start);
      }
    }
    return undefined;
  }
}
