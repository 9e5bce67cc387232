import type { Clock } from '../../../protocol/core/ports/clock.ts';

/** The work for one turn of the event loop. Long turns get more, so that it keeps a least rate beside any other work. */
export interface TurnShare {
  readonly least: number;
  readonly perMs: number;
  readonly most: number;
}

/**
 * Spreads work over the turns of the event loop. Otherwise, a small request or a peer would wait for megabytes from every
 * origin connection, or for thousands of misses. The loop never idles while work waits.
 *
 * Equal work keeps its order. A short piece overtakes long ones, so that a picture gets as many bytes as each download.
 */
export class Turns {
  readonly #clock: Clock;
  readonly #yieldTurn: () => Promise<void>;
  readonly #share: TurnShare;
  readonly #waiting: { readonly work: number; readonly dueAt: number; readonly resolve: () => void }[] = [];
  /** The work that each waiter has had so far, if all got the same. */
  #progress = 0;
  #credit = 0;
  #isRunning = false;

  constructor(clock: Clock, yieldTurn: () => Promise<void>, share: TurnShare) {
    this.#share = share;
    this.#clock = clock;
    this.#yieldTurn = yieldTurn;
  }

  get hasCredit(): boolean {
    return this.#credit > 0;
  }

  /** Counts work. Returns a promise if it must wait for a later turn. */
  take(work: number): Promise<void> | undefined {
    if (this.#credit > 0) {
      this.#credit -= work;
      return undefined;
    }
    if (!this.#isRunning) void this.#run();
    const dueAt = this.#progress + work;
    const at = this.#waiting.findLastIndex((other) => other.dueAt <= dueAt) + 1;
    return new Promise((resolve) => this.#waiting.splice(at, 0, { work, dueAt, resolve }));
  }

  async #run(): Promise<void> {
    const { least, perMs, most } = this.#share;
    this.#isRunning = true;
    do {
      const startedAt = this.#clock.monotonic();
      await this.#yieldTurn();
      const share = Math.min(most, Math.max(least, perMs * (this.#clock.monotonic() - startedAt)));
      // Forget what the last turn has overdrawn. After a large piece, the loop would spin through many empty turns.
      this.#credit = Math.max(0, this.#credit) + share;
      while (this.#credit > 0) {
        const next = this.#waiting.shift();
        if (!next) break;
        this.#credit -= next.work;
        this.#progress = next.dueAt;
        next.resolve();
      }
    } while (this.#waiting.length > 0);
    this.#isRunning = false;
  }
}
