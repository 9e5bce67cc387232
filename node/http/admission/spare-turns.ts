import type { Clock } from '../../../protocol/core/ports/clock.ts';

// First bytes go first. When the processor is short, the 15th MiB of one viewer must not compete with the first byte of the
// next. So what can wait gets only *spare turns*: those in which the event loop has found next to nothing else to do.
//
// Ten downloads each have a new piece, and a page is requested. While the loop has work, no piece moves. Then one does, and
// the next once that work is done too. At each of its steps, the page thus waits for one piece instead of ten.
//
// - With spare time, a piece waits for one turn. Without it, last bytes pay for the first ones, and come later.
// - A piece holds nothing while it waits for its source or its reader, so a slow one delays no other.
// - No body starves: a piece goes anyway after the time that it would take at `LEAST_BYTES_PER_MS`.
// - A PoP with peers holds nothing back. They read along with its downloads, so their viewers would stall too.

/** Bytes at the start of a response that never wait for a spare turn. A player begins with about as many. */
export const START_BYTES = 2 * 1024 * 1024;
/**
 * The rate that each body keeps: 4 Mbit/s. A piece of 1 MiB then waits about 2 s, which is well below the 5 s after which a
 * collapsed request gives up on a silent source.
 */
const LEAST_BYTES_PER_MS = 500;
/** Length up to which a turn is spare, real ms. */
const SPARE_MS = 1;

export class SpareTurns {
  readonly #clock: Clock;
  readonly #yieldTurn: () => Promise<void>;
  readonly #isAlone: () => boolean;
  /** In the order of `dueAt`, monotonic ms. */
  readonly #waiting: { readonly dueAt: number; readonly resolve: () => void }[] = [];

  /** @param isAlone whether no other PoP may be waiting for the bytes of this one */
  constructor(clock: Clock, yieldTurn: () => Promise<void>, isAlone: () => boolean) {
    this.#clock = clock;
    this.#yieldTurn = yieldTurn;
    this.#isAlone = isAlone;
  }

  /** Returns a promise if a piece of this size must wait. */
  wait(bytes: number): Promise<void> | undefined {
    if (!this.#isAlone()) return undefined;
    const dueAt = this.#clock.monotonic() + bytes / LEAST_BYTES_PER_MS;
    const at = this.#waiting.findLastIndex((other) => other.dueAt <= dueAt) + 1;
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#waiting.splice(at, 0, { dueAt, resolve });
    if (this.#waiting.length === 1) void this.#run();
    return promise;
  }

  async #run(): Promise<void> {
    const waiting = this.#waiting;
    while (waiting.length > 0) {
      const startedAt = this.#clock.monotonic();
      await this.#yieldTurn();
      const now = this.#clock.monotonic();
      if (now - startedAt < SPARE_MS) waiting.shift()?.resolve();
      while (waiting[0] && waiting[0].dueAt <= now) waiting.shift()?.resolve();
    }
  }
}
