import { WRITE_RETRY_MS } from './limits.ts';
import type { ConsensusEffect, ConsensusWrite } from './steps.ts';

interface Batch {
  readonly writes: ConsensusWrite[];
  readonly after: ConsensusEffect[];
}

/**
 * Emits an effect only after everything that was written before it is on disk. One write is in progress at a time;
 * later ones wait and share the next fsync.
 */
export class Journal {
  readonly #emit: (effect: ConsensusEffect) => void;
  #inProgress: { readonly token: number; readonly batch: Batch } | undefined;
  #waiting: Batch = { writes: [], after: [] };
  #token = 0;
  /** When `tick` repeats a failed write. */
  retryAt = Number.POSITIVE_INFINITY;

  constructor(emit: (effect: ConsensusEffect) => void) {
    this.#emit = emit;
  }

  /** Writes, then emits `after`. Without writes, `after` still waits for the earlier writes. */
  write(writes: readonly ConsensusWrite[], after: readonly ConsensusEffect[]): void {
    this.#waiting.writes.push(...writes);
    this.#waiting.after.push(...after);
    this.#next();
  }

  persisted(token: number): void {
    if (this.#inProgress?.token !== token) return;
    const { after } = this.#inProgress.batch;
    this.#inProgress = undefined;
    for (const effect of after) this.#emit(effect);
    this.#next();
  }

  notPersisted(token: number, now: number): void {
    if (this.#inProgress?.token === token) this.retryAt = now + WRITE_RETRY_MS;
  }

  tick(now: number): void {
    if (now < this.retryAt || !this.#inProgress) return;
    this.retryAt = Number.POSITIVE_INFINITY;
    const { batch } = this.#inProgress;
    this.#begin({
      writes: [...batch.writes, ...this.#waiting.writes],
      after: [...batch.after, ...this.#waiting.after],
    });
    this.#waiting = { writes: [], after: [] };
  }

  #next(): void {
    if (this.#inProgress) return;
    const batch = this.#waiting;
    if (batch.writes.length === 0) {
      if (batch.after.length === 0) return;
      this.#waiting = { writes: [], after: [] };
      for (const effect of batch.after) this.#emit(effect);
      return;
    }
    this.#waiting = { writes: [], after: [] };
    this.#begin(batch);
  }

  #begin(batch: Batch): void {
    this.#inProgress = { token: ++this.#token, batch };
    this.#emit({ type: 'persist', token: this.#token, writes: batch.writes });
  }
}
