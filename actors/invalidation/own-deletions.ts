import type { Key16 } from '../../protocol/core/ids.ts';
import { forEachOf } from '../../protocol/core/ports/waiting.ts';
import type { ReplicaStore } from '../services/storage/replicas.ts';
import type { MissedWrites } from './missed-writes.ts';
import type { SavedWrites } from './saved-writes.ts';

/** Number of URLs above which only those that are stored are added. Only a failing disk lets so many wait. */
const URLS_MAX = 65_536;
const DROPS_AT_ONCE = 64;
/** No response is older than this time. */
const NEVER = Number.NEGATIVE_INFINITY;

/**
 * The written URLs whose old responses a crash could bring back. Each stays in `SavedWrites` until the store has synced
 * its deletions, and a start deletes its responses again. A URL that seems not to be stored counts too, because its
 * eviction may not be durable yet.
 */
export class OwnDeletions {
  readonly #saved: SavedWrites;
  readonly #index: ReplicaStore;
  readonly #missed: MissedWrites | undefined;
  readonly #pending = new Map<Key16, { before: number }>();
  #settling: Promise<void> | undefined;

  /** Call it before anything is served. */
  constructor(saved: SavedWrites, index: ReplicaStore, missed: MissedWrites | undefined) {
    this.#saved = saved;
    this.#index = index;
    this.#missed = missed;
    for (const key16 of saved.undeleted.splice(0)) {
      index.discard(key16);
      missed?.add(key16);
      this.#pending.set(key16, { before: NEVER });
    }
  }

  get size(): number {
    return this.#pending.size;
  }

  /** If the caller has yet to drop the responses, `before` is the time of the write, demand ms. */
  add(key16: Key16, before = NEVER): void {
    this.#missed?.add(key16);
    const earlier = this.#pending.get(key16);
    if (!earlier && this.size >= URLS_MAX && !this.#index.has(key16)) return;
    if (!earlier) this.#saved.deleting(key16);
    this.#pending.set(key16, { before: Math.max(before, earlier?.before ?? NEVER) });
  }

  /** Makes the deletions durable and forgets them, or joins the attempt in progress. Never rejects. */
  settle(): Promise<void> {
    this.#settling ??= this.#settle()
      // The store has reported the error.
      .catch(() => undefined)
      .finally(() => {
        this.#settling = undefined;
      });
    return this.#settling;
  }

  async #settle(): Promise<void> {
    if (this.size === 0) return;
    const index = this.#index;
    await index.listed;
    const writes = [...this.#pending];
    // Drop the old responses before the sync, because the write's request may still be loading them to drop them.
    const unchecked = writes.filter(([, { before }]) => before !== NEVER);
    await forEachOf(unchecked, DROPS_AT_ONCE, async ([key16, write]) => {
      for (const { requestedAt, variant } of [...(await index.loadWritten(key16, true))])
        if (requestedAt < write.before) await index.drop(key16, variant);
      write.before = NEVER;
    });
    await index.sync();
    for (const [key16, write] of writes) {
      if (this.#pending.get(key16) !== write) continue;
      // Record the write for absent disks again, because a disk may have left before the deletion reached it.
      this.#missed?.add(key16);
      this.#pending.delete(key16);
      this.#saved.deleted(key16);
    }
    void this.#saved.save();
  }
}
