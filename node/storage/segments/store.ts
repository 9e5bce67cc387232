import { codeOf, PresageError } from '../../../protocol/core/errors.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import {
  type Entries,
  type Entry,
  type EntryKey,
  type EntryLocation,
  type EntryOptions,
  type EntrySummary,
  MAX_BODY_BYTES,
  MAX_RECORD_BYTES,
  type ScannedBatch,
  type ScannedEntry,
  type ScanOptions,
  tagOf,
} from '../../../protocol/core/ports/entries.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import { BodyCodec } from './body.ts';
import { Cleaner, type CleanerOptions } from './cleaner.ts';
import {
  DELETION,
  decodeEntry,
  ENCRYPTED,
  ENTRY,
  encodeEntry,
  hashOf,
  isMarkedSize,
  isSameHash,
  keyAt,
  MARKED,
  sizeOf,
  UNIT,
  unitsOfSize,
} from './format.ts';
import type { IndexRow } from './index-file.ts';
import { positionOf, SEGMENT_BYTES_MAX, SegmentLog, type SegmentLogOptions } from './log.ts';
import type { Segment, SegmentEntry } from './segment.ts';
import { type EntryPlace, EntryTable } from './table.ts';

// The segment log stores small responses, and the records of large ones, whose bodies are in `../blobs/`. One file per
// response, as in nginx, would cost an inode, a disk block and several system calls for each.
//
// A 2 KiB response is appended to the newest segment, and a hash table in memory notes its position. A new version is
// appended too, which leaves the old bytes dead. When space runs short, the cleaner moves the entries with high utility
// from the oldest segment to the end of the log, and deletes that segment. It thus both evicts and compacts.
//
// - The oldest segment is always removed first, so a deletion record outlives every entry that it deletes.
// - Log and table change in the same order. A restart rebuilds the table, and the newest row of each key wins.
// - Each entry has a checksum. A damaged one is dropped when it is read.
// - Writes are synced in batches, so a power failure can lose about the last second.

/** Minimum size of a segment, bytes. */
const SEGMENT_BYTES_MIN = 128 * 1024;
/** The cleaner keeps two segments free, so fewer and larger ones would waste more of the budget. */
const SEGMENTS_PER_BUDGET = 64;
/** Maximum time that a look-up waits for the table to load, ms. */
const LOAD_WAIT_MS = 1_000;
/** Maximum attempts to read entries that keep moving. */
const READS_MAX = 4;
/** Slots that are searched for deletions at a time: about a millisecond. */
const SWEEP_SLOTS = 1_000_000;
/** Largest number of units in a segment. */
const SEGMENT_UNITS = SEGMENT_BYTES_MAX / UNIT;
/** Maximum size of the deletions that are buffered while the disk fails, bytes. */
const DELETIONS_WAITING_MAX = 8 * 1024 * 1024;
const EMPTY = new Uint8Array();

/** Returns the length at which a segment is full. */
export const segmentBytesFor = (budgetBytes: number): number =>
  Math.min(SEGMENT_BYTES_MAX, Math.max(SEGMENT_BYTES_MIN, Math.floor(budgetBytes / SEGMENTS_PER_BUDGET)));

export interface SegmentStoreOptions extends SegmentLogOptions, CleanerOptions {
  /** Key under which bodies are encrypted. */
  readonly secret: Uint8Array;
  /** Maximum number of entries. Decides how much memory the table takes. */
  readonly capacity: number;
}

/** An entry as it was read, with the position that it had then. */
interface FoundEntry extends Entry {
  readonly position: number;
}

/** Stores entries in a log of segment files, indexed by a hash table in memory. */
export class SegmentStore implements Entries {
  readonly loaded: Promise<void>;
  readonly #options: SegmentStoreOptions;
  readonly #log: SegmentLog;
  readonly #table: EntryTable;
  readonly #codec: BodyCodec;
  readonly #cleaner: Cleaner;
  #isLoading = true;
  #isClosed = false;

  private constructor(options: SegmentStoreOptions, log: SegmentLog) {
    this.#options = options;
    this.#log = log;
    this.#table = new EntryTable(options.capacity);
    this.#codec = new BodyCodec(options.secret);
    this.#cleaner = new Cleaner(options, log, this.#table);
    this.loaded = this.#load(log.segments.filter(({ units }) => units > 0).reverse());
  }

  /** Opens the store without waiting for the table, which loads in the background, newest entries first. */
  static async open(options: SegmentStoreOptions): Promise<SegmentStore> {
    return new SegmentStore(options, await SegmentLog.open(options, segmentBytesFor(options.budgetBytes)));
  }

  get count(): number {
    return this.#table.count;
  }

  get capacity(): number {
    return this.#table.capacity;
  }

  get bytes(): number {
    return this.#log.bytes;
  }

  get headroom(): number {
    return Math.min(this.#log.segmentBytes, Math.floor(this.#options.budgetBytes / SEGMENTS_PER_BUDGET));
  }

  countOf(key16: Key16): number {
    return Math.max(this.#table.withTag(tagOf(key16)).length, this.#isLoading ? 1 : 0);
  }

  random(): EntrySummary | undefined {
    return this.#table.sample(1, this.#options.random, true)[0]?.summary;
  }

  evictBelow(utility: number): Promise<boolean> {
    return this.#isLoading ? Promise.resolve(false) : this.#cleaner.evictBelow(utility);
  }

  async get(key16: Key16): Promise<readonly Entry[]> {
    const tag = tagOf(key16);
    if (this.#isLoading && this.#table.withTag(tag).length === 0) await this.#waitForTable();
    for (let reads = 1; ; reads += 1) {
      const places = this.#table.withTag(tag);
      const found = await Promise.all(places.map((place) => this.#read(place)));
      // The cleaner may have moved entries while they were read.
      const isCurrent = places.every((place) => this.#table.find(place) === place.position);
      if (isCurrent || reads === READS_MAX)
        return found.flatMap((entry) => (entry?.key.startsWith(key16) ? [entry] : []));
    }
  }

  getNow(key16: Key16): readonly Entry[] | undefined {
    if (this.#isLoading) return undefined;
    const entries: Entry[] = [];
    for (const place of this.#table.withTag(tagOf(key16))) {
      const bytes = this.#log.readNow(place.position, place.units);
      if (!bytes) return undefined;
      const entry = this.#decode(bytes, place);
      if (entry?.key.startsWith(key16)) entries.push(entry);
    }
    return entries;
  }

  locate(key: EntryKey): EntryLocation | undefined {
    const { tag, mark } = hashOf(key);
    const place = this.#table.withTag(tag).find((other) => other.mark === mark);
    return place && this.#log.locate(place.position, place.units);
  }

  isCurrent(entry: Entry): boolean {
    return this.#table.find(hashOf(entry.key)) === (entry as FoundEntry).position;
  }

  async put(
    key: EntryKey,
    record: Uint8Array,
    body: Uint8Array,
    { isEncrypted = false, isMarked = false }: EntryOptions = {},
  ): Promise<void> {
    if (record.length > MAX_RECORD_BYTES || body.length > MAX_BODY_BYTES)
      throw new PresageError('CONTENT_TOO_LARGE', 'a response does not fit into a segment');
    this.#log.refuseIfFailed();
    if (this.#log.isExhausted) {
      if (!this.#isLoading) this.#cleaner.start();
      throw new PresageError('STORE_FULL', 'small responses are not stored until old segments are cleaned');
    }
    const { encoding, bytes } = this.#codec.encode(body, isEncrypted);
    if (this.#table.isFull && this.#table.find(hashOf(key)) === 0) this.#cleaner.evictFromTable();
    this.#append({ kind: ENTRY, encoding: encoding | (isMarked ? MARKED : 0), key, record, body: bytes });
    if (!this.#isLoading) this.#cleaner.start();
    await this.#log.flush();
    await this.#cleaner.room();
  }

  /** Always appends a deletion: a segment that is being cleaned may contain the entry even if the table does not. */
  async delete(key: EntryKey): Promise<void> {
    this.#log.refuseIfFailed(DELETIONS_WAITING_MAX);
    this.#table.remove(hashOf(key));
    this.#append({ kind: DELETION, encoding: 0, key, record: EMPTY, body: EMPTY });
    await this.#log.flush(true);
  }

  use(key: EntryKey): void {
    this.#table.use(hashOf(key));
  }

  async *scan({ isMarked = false, after = 0 }: ScanOptions = {}): AsyncGenerator<ScannedBatch> {
    await this.loaded;
    for (const segment of this.#log.segments) {
      if (scanPlace(segment, SEGMENT_UNITS) <= after) continue;
      const isWanted = (row: IndexRow) =>
        this.#isIn(segment, row) &&
        scanPlace(segment, row.unit) > after &&
        (!isMarked || isMarkedSize(row.size)) &&
        !this.#isClosed;
      for await (const batch of segment.entries(isWanted)) yield this.#scanned(segment, batch);
    }
  }

  async *deleteWhere(
    matches: (record: Uint8Array) => boolean,
    drop: (key: EntryKey) => Promise<void>,
  ): AsyncGenerator<number> {
    await this.loaded;
    // The cleaner moves entries to the head, so segments that begin meanwhile are read too.
    const next = (after: number) => this.#log.segments.find(({ number }) => number > after);
    for (let segment = next(0); segment; segment = next(segment.number)) {
      const current = segment;
      // An entry that has only left the table may be loaded again by the next start.
      const mayBeServed = (row: IndexRow) => this.#isIn(current, row) || this.#table.find(row) === 0;
      for await (const batch of segment.entries(mayBeServed)) {
        if (this.#isClosed) throw new PresageError('CANCELLED');
        const deletions = batch.flatMap(({ row, bytes }) => {
          const entry = mayBeServed(row) && decodeEntry(bytes);
          if (!entry || !matches(entry.record)) return [];
          return this.#isIn(current, row) ? drop(entry.key) : this.delete(entry.key);
        });
        await Promise.all(deletions);
        yield deletions.length;
      }
    }
    await this.#log.flush(true);
  }

  #scanned(segment: Segment, batch: readonly SegmentEntry[]): ScannedBatch {
    const entries: ScannedEntry[] = [];
    const damaged: EntryKey[] = [];
    let length = 0;
    for (const { row, bytes } of batch) {
      length += bytes.length;
      if (!this.#isIn(segment, row)) continue;
      const place = { ...row, position: positionOf(segment, row.unit), units: unitsOfSize(row.size) };
      const entry = this.#decode(bytes, place);
      if (entry) entries.push({ ...entry, place: scanPlace(segment, row.unit) });
      // The key of a damaged entry can be trusted if it matches the hash in the index.
      else if (isSameHash(keyAt(bytes, 0), row)) damaged.push(keyAt(bytes, 0));
    }
    return { entries, damaged, bytes: length };
  }

  #isIn(segment: Segment, row: IndexRow): boolean {
    return this.#table.find(row) === positionOf(segment, row.unit);
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await this.loaded;
    await this.#cleaner.stop();
    await this.#log.close();
  }

  /** Appends an entry and updates the table synchronously, so that both change in the same order. */
  #append(entry: Parameters<typeof encodeEntry>[0]): void {
    const bytes = encodeEntry(entry);
    const hash = hashOf(entry.key);
    const size = sizeOf(entry, bytes.length / UNIT);
    const position = this.#log.append(bytes, hash, size);
    if (size > 0) this.#table.set(hash, position, size, 0);
  }

  async #read(place: EntryPlace): Promise<FoundEntry | undefined> {
    const bytes = await this.#log.read(place.position, place.units);
    return this.#decode(bytes, place);
  }

  /** Decodes an entry. If that fails, removes it from the table as damaged, unless it was moved during the read. */
  #decode(bytes: Buffer, place: EntryPlace): FoundEntry | undefined {
    const { position } = place;
    const stored = decodeEntry(bytes);
    try {
      if (!stored) throw new PresageError('STORE_CORRUPT', 'a stored response is damaged');
      const { key, record, encoding, body } = stored;
      const isEncrypted = (encoding & ENCRYPTED) !== 0;
      return { key, record, body: this.#codec.decode(encoding, body), isEncrypted, position };
    } catch (error) {
      if (this.#table.find(place) !== position) return undefined;
      this.#table.remove(place);
      this.#options.policy.removed(place, 'damaged');
      this.#options.metrics.count('errors_total', { code: codeOf(error) });
      this.#options.log.warn('a stored response is damaged; it is fetched again when it is requested');
      return undefined;
    }
  }

  /** Loads the table from the newest row to the oldest. Only the first row of each key counts. */
  async #load(segments: readonly Segment[]): Promise<void> {
    const { clock, log } = this.#options;
    const pause = () => sleep(clock, 0);
    try {
      for (const segment of segments) {
        for await (const rows of segment.rows(true))
          for (const row of rows) this.#table.addOlder(row, positionOf(segment, row.unit), row.size);
        // After a crash, the index is still missing. On a disk that cannot be written, it stays in memory.
        await segment.finish().catch(() => undefined);
        if (this.#table.isFull || this.#isClosed) break;
      }
    } catch (error) {
      // Stop here, because older segments may contain entries that the unreadable one deletes.
      log.error('segment cannot be read; older segments are ignored', { error });
    }
    for (let slot: number | undefined = 0; slot !== undefined; await pause())
      slot = this.#table.forgetDeletions(slot, SWEEP_SLOTS);
    this.#isLoading = false;
    if (!this.#isClosed) this.#cleaner.start();
  }

  async #waitForTable(): Promise<void> {
    const { clock } = this.#options;
    const timeout = sleep(clock, LOAD_WAIT_MS);
    await Promise.race([this.loaded, timeout]);
  }
}

/** Returns the scan cursor of an entry. Unlike positions in the table, it never wraps around. */
const scanPlace = ({ number }: Segment, unit: number): number => number * SEGMENT_UNITS + unit;
