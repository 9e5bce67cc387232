import type { Clock } from '../../../protocol/core/ports/clock.ts';

/** Bytes for one turn of the event loop. Long turns get more, so that downloads keep 25 MB/s beside any other work. */
const TURN_BYTES = { least: 64 * 1024, perMs: 25_000, most: 4 * 1024 * 1024 };

/**
 * Spreads the pieces of large downloads over the turns of the event loop. Otherwise, a small request would wait for
 * megabytes from every origin connection. The loop never idles while a piece waits.
 */
export class Turns {
  readonly #clock: Clock;
  readonly #yieldTurn: () => Promise<void>;
  readonly #waiting: { readonly bytes: number; readonly resolve: () => void }[] = [];
  #credit = 0;
  #isRunning = false;

  constructor(clock: Clock, yieldTurn: () => Promise<void>) {
    this.#clock = clock;
    this.#yieldTurn = yieldTurn;
  }

  /** Counts a piece. Returns a promise if it must wait for a later turn. */
  take(bytes: number): Promise<void> | undefined {
    if (this.#credit > 0) {
      this.#credit -= bytes;
      return undefined;
    }
    if (!this.#isRunning) void this.#run();
    return new Promise((resolve) => this.#waiting.push({ bytes, resolve }));
  }

  async #run(): Promise<void> {
    const { least, perMs, most } = TURN_BYTES;
    this.#isRunning = true;
    do {
      const startedAt = this.#clock.monotonic();
      await this.#yieldTurn();
      this.#credit += Math.min(most, Math.max(least, perMs * (this.#clock.monotonic() - startedAt)));
      while (this.#credit > 0) {
        const next = this.#waiting.shift();
        if (!next) break;
        this.#credit -= next.bytes;
        next.resolve();
      }
    } while (this.#waiting.length > 0);
    this.#isRunning = false;
  }
}
