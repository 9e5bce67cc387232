import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import { PART_RATES } from '../../../protocol/replication/part-budgets.ts';

/** Maximum number of waiting pages. The parts of a further one are left to its first visitor. */
const WAITING_MAX = 1_024;

/**
 * Lets replicated pages take turns in fetching their parts. A feed can list hundreds at once, whose thousands of parts would
 * keep clients and the origin busy. No client waits for them yet, so they wait for the rate of prefetches instead of being dropped.
 */
export class ReplicatedPages {
  readonly #clock: Clock;
  readonly #waiting: (() => Promise<unknown>)[] = [];
  /** Parts that were ordered since the last pause. */
  #parts = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** `scan` orders the parts of a page, and must not reject. */
  add(scan: () => Promise<unknown>): void {
    if (this.#waiting.length < WAITING_MAX && this.#waiting.push(scan) === 1) void this.#run();
  }

  ordered(parts: number): void {
    this.#parts += parts;
  }

  /** Drops all pages but the current one. */
  close(): void {
    this.#waiting.splice(1);
  }

  async #run(): Promise<void> {
    for (let [scan] = this.#waiting; scan; [scan] = this.#waiting) {
      await scan();
      const pauseMs = (1_000 * this.#parts) / PART_RATES.parts.perSecond;
      this.#parts = 0;
      if (pauseMs > 0) await sleep(this.#clock, pauseMs);
      this.#waiting.shift();
    }
  }
}
