import { hash } from 'node:crypto';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import type { Table, TableWrite } from '../../../protocol/core/ports/database.ts';
import { declareLimit, exceeds, type Limit, type Metrics } from '../../../protocol/core/ports/metrics.ts';
import { type IndexVersion, NAMES_BYTES_MAX } from '../../../protocol/demand/watch.ts';
import { DIVIDED, UNREAD } from './names.ts';

/** Maximum size of all versions, and what each counts beyond its names, bytes. */
const BYTES_MAX = 256 * 1024 * 1024;
const OVERHEAD_BYTES = 4_096;

/** Length of `idOf`. */
const ID_LENGTH = 32;

const idOf = (name: string): string => hash('sha256', name).slice(0, ID_LENGTH);

/** Begins `inner` of the further parts of a version. No name of an index has a blank at its start. */
const PART = ' ';
const PARTS_MAX = 16;
/** The first part begins with `DIVIDED` and the number of parts. */
const HEAD_BYTES = 2;

const partsPrefixOf = (inner: string): string => PART + idOf(inner);

interface Stored {
  readonly readAt: number;
  readonly bytes: number;
}

/**
 * The last version of each watched index, and of those that it names. Only their times and sizes are in memory. Checks
 * write to this store directly, and it outlives restarts of the watcher.
 *
 * A version that exceeds `NAMES_BYTES_MAX` is divided. Its parts are stored and handed over like versions of further inner
 * indexes, so a release that knows no parts passes them on too. They belong together if they have the same `readAt`.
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

  /** Returns `inner` of all versions. */
  inners(key: ResourceKey): string[] {
    return this.since(key, 0).filter((inner) => !inner.startsWith(PART));
  }

  /** Returns `inner` of the parts that were read after a time. That of the watched index itself comes last. */
  since(key: ResourceKey, time: number): string[] {
    return [...(this.#stored.get(idOf(key)) ?? [])]
      .filter(([, { readAt }]) => readAt > time)
      .map(([inner]) => inner)
      .sort((a, b) => b.length - a.length);
  }

  /** Returns a whole version. It has no names if one of its parts is missing. */
  async get(key: ResourceKey, inner: string): Promise<IndexVersion | undefined> {
    const first = await this.getPart(key, inner);
    if (first?.names[0] !== DIVIDED) return first;
    const pieces = [first.names.subarray(HEAD_BYTES)];
    for (let number = 1; number < Math.min(first.names[1] ?? 0, PARTS_MAX); number += 1) {
      const part = await this.getPart(key, partsPrefixOf(inner) + number);
      if (part?.readAt !== first.readAt) return { ...first, names: UNREAD };
      pieces.push(part.names);
    }
    return { ...first, names: Buffer.concat(pieces) };
  }

  getPart(key: ResourceKey, inner: string): Promise<IndexVersion | undefined> {
    return this.#table.get(idOf(key) + inner);
  }

  /** Stores a version or a part, unless a newer one is stored. Throws `STORE_*` or `CONTENT_TOO_LARGE`. */
  async put(key: ResourceKey, version: IndexVersion): Promise<void> {
    const id = idOf(key);
    const stored = this.#stored.get(id);
    if (version.readAt <= (stored?.get(version.inner)?.readAt ?? 0)) return;
    const parts = partsOf(version);
    const prefix = partsPrefixOf(version.inner);
    const outdated = [...(stored ?? [])].filter(
      ([inner, { readAt }]) =>
        inner === version.inner || (inner.startsWith(prefix) && readAt < version.readAt),
    );
    const freed = outdated.reduce((sum, [, { bytes }]) => sum + bytes, 0);
    if (
      exceeds(
        this.#limit,
        parts.reduce((sum, part) => sum + sizeOf(part), this.#bytes - freed),
      )
    )
      throw new PresageError('CONTENT_TOO_LARGE', 'the watched indexes have reached the limit watch.names');
    const surplus = outdated
      .map(([inner]) => inner)
      .filter((inner) => !parts.some((part) => part.inner === inner));
    const writes = parts.map((value) => ({ type: 'put', key: id + value.inner, value }) as const);
    await this.#table.batch([...this.#drop(id, surplus), ...writes]);
    for (const part of parts) this.#note(id, part);
  }

  /** Deletes the versions of a watched index, except those in `kept`. Throws `STORE_*`. */
  async prune(key: ResourceKey, kept: ReadonlySet<string> = new Set()): Promise<void> {
    const id = idOf(key);
    const gone = [...(this.#stored.get(id)?.keys() ?? [])].filter((inner) => !kept.has(inner));
    if (gone.length === 0) return;
    const prefixes = new Set(Array.from(kept, partsPrefixOf));
    const deletions = this.#drop(
      id,
      gone.filter((inner) => !prefixes.has(inner.slice(0, PART.length + ID_LENGTH))),
    );
    if (deletions.length > 0) await this.#table.batch(deletions);
  }

  /** Forgets parts, and returns the writes that delete them. */
  #drop(id: string, inners: readonly string[]): TableWrite<IndexVersion>[] {
    const stored = this.#stored.get(id);
    for (const inner of inners) {
      this.#bytes -= stored?.get(inner)?.bytes ?? 0;
      stored?.delete(inner);
    }
    if (stored?.size === 0) this.#stored.delete(id);
    return inners.map((inner) => ({ type: 'del', key: id + inner }));
  }

  #note(id: string, version: IndexVersion): void {
    const stored = this.#stored.get(id) ?? new Map<string, Stored>();
    this.#bytes += sizeOf(version) - (stored.get(version.inner)?.bytes ?? 0);
    this.#stored.set(id, stored.set(version.inner, { readAt: version.readAt, bytes: sizeOf(version) }));
  }
}

function partsOf(version: IndexVersion): IndexVersion[] {
  if (version.names.length <= NAMES_BYTES_MAX) return [version];
  const count = Math.ceil((HEAD_BYTES + version.names.length) / NAMES_BYTES_MAX);
  const all = Buffer.concat([Buffer.of(DIVIDED, count), version.names]);
  return Array.from({ length: count }, (_, number) => ({
    ...version,
    inner: number === 0 ? version.inner : partsPrefixOf(version.inner) + number,
    names: all.subarray(number * NAMES_BYTES_MAX, (number + 1) * NAMES_BYTES_MAX),
  }));
}

const sizeOf = ({ names }: IndexVersion): number => names.length + OVERHEAD_BYTES;
