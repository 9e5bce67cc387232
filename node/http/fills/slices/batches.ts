import type { Clock } from '../../../../protocol/core/ports/clock.ts';

// A long transfer opens its slices in batches, and stores each batch at once. A slice keeps its own key and record, but the
// slices of a batch share their calls to a peer, its signature, the writes of the log and of the index, and one announcement.
// Clients and peers read a slice while it waits for the others.

/** Maximum number of slices in a batch. */
export const BATCH_SLICES_MAX = 8;
/** Longest wait of a slice for the rest of its batch, real ms. */
const WAIT_MS = 500;

/** Reports that a slice is ready to be stored, or will not be. Resolves when that holds for its whole batch. */
export type AwaitBatch = () => Promise<void>;

/** Slices that were opened together. */
export class Batch {
  readonly #clock: Clock;
  readonly #complete = Promise.withResolvers<void>();
  #unready = 0;
  #cancelWait: (() => void) | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** All members must join before the first is ready. */
  join(): AwaitBatch {
    let isReady = false;
    this.#unready += 1;
    return () => {
      if (!isReady) this.#arrived();
      isReady = true;
      return this.#complete.promise;
    };
  }

  #arrived(): void {
    this.#unready -= 1;
    if (this.#unready > 0) this.#cancelWait ??= this.#clock.after(WAIT_MS, this.#complete.resolve);
    else {
      this.#cancelWait?.();
      this.#complete.resolve();
    }
  }
}
