import type { Key16 } from '../../protocol/core/ids.ts';
import type { Database, Table } from '../../protocol/core/ports/database.ts';
import { tagOf } from '../../protocol/core/ports/entries.ts';
import type { Log } from '../../protocol/core/ports/log.ts';
import { forEachOf } from '../../protocol/core/ports/waiting.ts';
import { META } from '../services/storage/meta.ts';
import type { ReplicaStore } from '../services/storage/replicas.ts';

/** Maximum number of URLs. Above it, the absent disks are emptied when they return. */
const WRITES_MAX = 65_536;
const DROPS_AT_ONCE = 256;
/** Start of the keys in `META`. */
const PREFIX = 'missed-write/';

export interface AbsentDisks {
  readonly isAnyAway: boolean;
  /** Records durably that the absent disks cannot catch up. Throws `STORE_*`. */
  forgetAbsent(): void;
}

/**
 * The URLs that clients have written while a disk was away. A write causes a purge only if its URL seems to be stored,
 * so the archive of purges alone would let a deleted page return with that disk.
 */
export class MissedWrites {
  readonly #meta: Table<number>;
  readonly #disks: AbsentDisks;
  readonly #log: Log;
  readonly #keys = new Set<Key16>();
  readonly #tags = new Set<number>();

  private constructor(meta: Table<number>, disks: AbsentDisks, log: Log) {
    this.#meta = meta;
    this.#disks = disks;
    this.#log = log;
  }

  static async open(database: Database, disks: AbsentDisks, log: Log): Promise<MissedWrites> {
    const writes = new MissedWrites(database.table(META), disks, log);
    for await (const [key] of writes.#meta.entries({ gte: PREFIX, lt: `${PREFIX}~` }))
      writes.#keys.add(key.slice(PREFIX.length) as Key16);
    for (const key16 of writes.#keys) writes.#tags.add(tagOf(key16));
    return writes;
  }

  add(key16: Key16): void {
    if (!this.#disks.isAnyAway || this.#keys.has(key16)) return;
    if (this.#keys.size >= WRITES_MAX) this.#giveUp();
    else {
      this.#keys.add(key16);
      this.#tags.add(tagOf(key16));
      this.#meta.put(PREFIX + key16, 1).catch(() => this.#giveUp());
    }
  }

  /** Has rare false positives. */
  hasTag(tag: number): boolean {
    return this.#tags.has(tag);
  }

  /** Deletes the stored responses of the written URLs. */
  async applyTo(replicas: ReplicaStore): Promise<void> {
    if (this.#keys.size > 0) await replicas.loaded;
    await forEachOf([...this.#keys], DROPS_AT_ONCE, async (key16) => {
      for (const { variant } of [...(await replicas.loadWritten(key16, true))])
        await replicas.drop(key16, variant);
    });
  }

  /** Forgets the writes if no disk needs them. */
  async prune(): Promise<void> {
    if (this.#disks.isAnyAway || this.#keys.size === 0) return;
    const deletions = [...this.#keys].map((key16) => ({ type: 'del' as const, key: PREFIX + key16 }));
    this.#keys.clear();
    this.#tags.clear();
    // Ignore a failed deletion: the next start loads these rows and tries again.
    await this.#meta.batch(deletions).catch(() => undefined);
  }

  #giveUp(): void {
    try {
      this.#disks.forgetAbsent();
    } catch (error) {
      this.#log.error('a write was not recorded for an absent disk; empty that disk before it returns', {
        error,
      });
    }
  }
}
