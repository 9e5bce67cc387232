import type { ErrorCode } from '../../core/errors.ts';
import type { Notice } from './notice.ts';

/** Callbacks that wait until certain notices are on disk, or the disk has refused one of them. */
interface Waiting {
  readonly ids: Set<string>;
  readonly done: () => void;
  readonly refused: (code: ErrorCode) => void;
}

/** Tracks which notices are not on disk yet, and calls back when they are. */
export class PendingWrites {
  readonly #writes = new Map<number, readonly Notice[]>();
  /** Notices that are not on disk yet, by id. */
  readonly #volatile = new Map<string, Notice>();
  /** Volatile notices that must be written again, after a failed write or a restart of the actor. */
  readonly #unwritten = new Map<string, Notice>();
  #waiting: Waiting[] = [];

  constructor(unwritten: readonly Notice[]) {
    for (const notice of unwritten) {
      this.#volatile.set(notice.id, notice);
      this.#unwritten.set(notice.id, notice);
    }
  }

  isVolatile(id: string): boolean {
    return this.#volatile.has(id);
  }

  started(token: number, notices: readonly Notice[]): void {
    this.#writes.set(token, notices);
    for (const notice of notices) this.#volatile.set(notice.id, notice);
  }

  /** Calls `done` when all notices that are volatile now are on disk: immediately if there are none. */
  whenDurable(done: Waiting['done'], refused: Waiting['refused']): void {
    if (this.#volatile.size === 0) done();
    else this.#waiting.push({ ids: new Set(this.#volatile.keys()), done, refused });
  }

  /** Calls `done` when these notices are on disk. */
  whenWritten(notices: readonly Notice[], done: Waiting['done'], refused: Waiting['refused']): void {
    this.#waiting.push({ ids: new Set(notices.map(({ id }) => id)), done, refused });
  }

  persisted(token: number): void {
    const written = this.#writes.get(token) ?? [];
    this.#writes.delete(token);
    this.forget(written);
    for (const { ids } of this.#waiting) for (const { id } of written) ids.delete(id);
    const ready = this.#waiting.filter(({ ids }) => ids.size === 0);
    this.#waiting = this.#waiting.filter(({ ids }) => ids.size > 0);
    for (const { done } of ready) done();
  }

  /** Refuses everything that waited for the write. Its notices are written again with `takeUnwritten`. */
  notPersisted(token: number, code: ErrorCode): void {
    const lost = this.#writes.get(token) ?? [];
    this.#writes.delete(token);
    for (const notice of lost) this.#unwritten.set(notice.id, notice);
    const failed = this.#waiting.filter(({ ids }) => lost.some(({ id }) => ids.has(id)));
    this.#waiting = this.#waiting.filter((one) => !failed.includes(one));
    for (const { refused } of failed) refused(code);
  }

  /** Stops tracking notices that are on disk or need not be written. */
  forget(notices: readonly Notice[]): void {
    for (const { id } of notices) {
      this.#volatile.delete(id);
      this.#unwritten.delete(id);
    }
  }

  /** Removes and returns the notices that must be written again. */
  takeUnwritten(): Notice[] {
    const unwritten = [...this.#unwritten.values()];
    this.#unwritten.clear();
    return unwritten;
  }
}
