import { hash } from 'node:crypto';
import { PresageError } from '../../protocol/core/errors.ts';
import type { ResourceKey } from '../../protocol/core/ids.ts';
import type { Table } from '../../protocol/core/ports/database.ts';
import { declareLimit, exceeds, type Limit, type Metrics } from '../../protocol/core/ports/metrics.ts';
import type { IndexVersion } from '../../protocol/demand/watch.ts';

/** Maximum size of all versions, and what each counts beyond its names, bytes. */
const BYTES_MAX = 256 * 1024 * 1024;
const OVERHEAD_BYTES = 4_096;

/** Length of `idOf`. */
const ID_LENGTH = 32;

const idOf = (name: string): string => hash('sha256', name).slice(0, ID_LENGTH);

interface Stored {
  readonly readAt: number;
  readonly bytes: number;
}

/**
 * The last version of each watched index, and of those that it names. Only their times and sizes are in memory. Checks
 * write to this store directly, and it outlives restarts of the watcher.
 */
export class IndexVersions {
  readonly #table: Table<IndexVersion>;
  readonly #limit: Limit;
  /** By the id of the watched index, then by `inner`. */
  readonly #stored = new Map<string, Map<string, Stored>>();
  #bytes = 0;

  private constructor(table: Table<IndexVersion>, metrics: Metrics) {
    this.#table = table;
    this.#limit = declareLimit(metrics, 'watch.names', { max: BYTES_MAX, used: () => this.#bytes });
  }

  static async open(table: Table<IndexVersion>, metrics: Metrics): Promise<IndexVersions> {
    const versions = new IndexVersions(table, metrics);
    for await (const [row, version] of table.entries()) versions.#note(row.slice(0, ID_LENGTH), version);
    return versions;
  }

  /** Returns `readAt` of the watched index itself, or 0. */
  readAt(key: ResourceKey): number {
    return this.#stored.get(idOf(key))?.get('')?.readAt ?? 0;
  }

  /** Returns `inner` of the versions that were read after a time. That of the watched index itself comes last. */
  since(key: ResourceKey, time: number): string[] {
    return [...(this.#stored.get(idOf(key)) ?? [])]
      .filter(([, { readAt }]) => readAt > time)
      .map(([inner]) => inner)
      .sort((a, b) => b.length - a.length);
  }

  get(key: ResourceKey, inner: string): Promise<IndexVersion | undefined> {
    return this.#table.get(idOf(key) + inner);
  }

  /** Stores a version, unless a newer one is stored. Throws `STORE_*` or `CONTENT_TOO_LARGE`. */
  async put(key: ResourceKey, version: IndexVersion): Promise<void> {
    const id = idOf(key);
    const { readAt = 0, bytes = 0 } = this.#stored.get(id)?.get(version.inner) ?? {};
    if (version.readAt <= readAt) return;
    if (exceeds(this.#limit, this.#bytes - bytes + sizeOf(version)))
      throw new PresageError('CONTENT_TOO_LARGE', 'the watched indexes have reached the limit watch.names');
    await this.#table.put(id + version.inner, version);
    this.#note(id, version);
  }

  /** Deletes the versions of a watched index, except those in `kept`. Throws `STORE_*`. */
  async prune(key: ResourceKey, kept: ReadonlySet<string> = new Set()): Promise<void> {
    const id = idOf(key);
    const stored = this.#stored.get(id) ?? new Map<string, Stored>();
    const gone = [...stored].filter(([inner]) => !kept.has(inner));
    for (const [inner, { bytes }] of gone) {
      stored.delete(inner);
      this.#bytes -= bytes;
    }
    if (stored.size === 0) this.#stored.delete(id);
    if (gone.length > 0) await this.#table.batch(gone.map(([inner]) => ({ type: 'del', key: id + inner })));
  }

  #note(id: string, version: IndexVersion): void {
    const stored = this.#stored.get(id) ?? new Map<string, Stored>();
    this.#bytes += sizeOf(version) - (stored.get(version.inner)?.bytes ?? 0);
    this.#stored.set(id, stored.set(version.inner, { readAt: version.readAt, bytes: sizeOf(version) }));
  }
}

const sizeOf = ({ names }: IndexVersion): number => names.length + OVERHEAD_BYTES;
