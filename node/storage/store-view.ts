import { dirname } from 'node:path';
import { threadId } from 'node:worker_threads';
import { REPLICA_RECORD } from '../../actors/services/storage/tables.ts';
import { BlobTable } from '../../protocol/core/blob-table.ts';
import type { Key16 } from '../../protocol/core/ids.ts';
import { type EntryTableMemory, tagOf } from '../../protocol/core/ports/entries.ts';
import { seededRandom } from '../../protocol/core/ports/random.ts';
import type { Replica } from '../../protocol/core/replica.ts';
import type { BlobPlace } from './blobs/chunk-file.ts';
import { BlobFiles } from './blobs/files.ts';
import { MemoryTier } from './blobs/memory-tier.ts';
import { readPart } from './blobs/read-part.ts';
import { BlobReader } from './blobs/reader.ts';
import { callsTo, type DiskCalls } from './disks/calls.ts';
import { BodyCodec } from './segments/body.ts';
import { decodeEntry, diskAt, IN_BLOB, segmentAt, UNIT, unitAt } from './segments/format.ts';
import { logName } from './segments/segment.ts';
import { type EntryPlace, EntryRows } from './segments/table.ts';

/**
 * Maximum number of variants of a resource that a thread reads. It reads all of them for each request that none of its
 * copies matches, while the owner keeps them in memory. Six cover both schemes with no coding, gzip and Brotli.
 */
export const READ_VARIANTS_MAX = 6;

/** What another thread needs to read the store. */
export interface StorePlace {
  readonly entries: EntryTableMemory;
  /** The folder of the segments on each disk. */
  readonly folders: readonly string[];
  readonly blobs: BlobPlace;
}

/** A replica with the row from which it was read. */
export interface FoundReplica {
  readonly replica: Replica;
  readonly place: EntryPlace;
}

/** The store as a thread reads it that does not own it. It changes only counts, and leaves any failure to the owner. */
export class StoreView {
  readonly blobs: BlobReader;
  readonly memory: MemoryTier;
  readonly #rows: EntryRows;
  readonly #folders: readonly string[];
  readonly #calls: readonly DiskCalls[];
  readonly #codec: BodyCodec;

  constructor({ entries, folders, blobs }: StorePlace, memoryBytes: number, threads: number) {
    const { directories, table, encryptionKey } = blobs;
    this.#rows = new EntryRows(entries);
    this.#folders = folders;
    this.#calls = folders.map((folder) => callsTo(dirname(folder)));
    this.#codec = new BodyCodec(encryptionKey);
    this.memory = new MemoryTier(memoryBytes, seededRandom(threadId));
    this.blobs = new BlobReader({
      table: new BlobTable(table),
      files: directories.map((directory) => new BlobFiles(directory)),
      memory: this.memory,
      encryptionKey,
      threads,
      failed: async ({ hash }) => this.blobs.forget(hash),
    });
  }

  /** Has rare false positives. */
  has(key16: Key16): boolean {
    return this.#placesOf(key16).length > 0;
  }

  /** Returns the variants of a resource, or none if they are too many, or one has moved, is not written yet, or is damaged. */
  async read(key16: Key16): Promise<readonly FoundReplica[]> {
    const found: FoundReplica[] = [];
    try {
      const places = this.#placesOf(key16);
      if (places.length > READ_VARIANTS_MAX) return [];
      for (const place of places) {
        const { position, units } = place;
        const path = `${this.#folders[diskAt(position)]}/${logName(segmentAt(position))}`;
        const calls = this.#calls[diskAt(position)]!;
        const entry = decodeEntry(await readPart(calls, path, unitAt(position) * UNIT, units * UNIT));
        if (!entry) return [];
        if (!entry.key.startsWith(key16)) continue;
        const body = entry.encoding & IN_BLOB ? undefined : this.#codec.decode(entry.encoding, entry.body);
        found.push({ replica: Object.assign(REPLICA_RECORD.decodeIntact(entry.record), { body }), place });
      }
      return found;
    } catch {
      return [];
    }
  }

  /** Returns the present seal of a row, or 0 if it has another entry by now. */
  sealOf(place: EntryPlace): number {
    const rows = this.#rows;
    return rows.consistently(() => (rows.find(place) === place.position ? rows.sealAt(place.row) : 0));
  }

  /** Counts a use, and returns whether it is the first under the present seal. */
  use({ row }: EntryPlace, now: number): boolean {
    this.#rows.use(row, now);
    return this.#rows.takeFirstUse(row);
  }

  #placesOf(key16: Key16): EntryPlace[] {
    return this.#rows.consistently(() => this.#rows.withTag(tagOf(key16)));
  }
}
