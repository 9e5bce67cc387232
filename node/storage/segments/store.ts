import { printOf } from '../../../protocol/core/blob-table.ts';
import { coded, codeOf, type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import type { BlobHash, Key16 } from '../../../protocol/core/ids.ts';
import type { Disk } from '../../../protocol/core/ports/disk.ts';
import {
  type Entries,
  type Entry,
  type EntryKey,
  type EntryOptions,
  type EntryPolicy,
  type EntrySummary,
  MAX_BODY_BYTES,
  MAX_RECORD_BYTES,
  type ScannedBatch,
  type ScannedEntry,
  type ScanOptions,
  type SharedEntries,
  tagOf,
} from '../../../protocol/core/ports/entries.ts';
import { declareLimit, type Limit } from '../../../protocol/core/ports/metrics.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { guarded, isHang } from '../disks/calls.ts';
import type { DiskSet } from '../disks/disk-set.ts';
import { isOutOfSpace } from '../disks/space.ts';
import { BodyCodec } from './body.ts';
import { restoreCounts, saveCounts } from './counts-file.ts';
import { appendDeletion, deleteAndClose, type Missed } from './deletions.ts';
import {
  byUtility,
  EVICTED_SHARE,
  Evictor,
  type EvictorHost,
  SAMPLE,
  SEGMENTS_PER_BUDGET,
} from './evictor.ts';
import {
  decodeEntry,
  diskAt,
  ENCRYPTED,
  ENTRY,
  encodeEntry,
  hashOf,
  IN_BLOB,
  isSameHash,
  type KeyHash,
  keyAt,
  SEGMENT_UNITS,
  UNIT,
} from './format.ts';
import { KeyHashSet } from './hash-set.ts';
import type { IndexRow } from './index-file.ts';
import { SEGMENT_BYTES_MAX, SegmentLog, spaceFor } from './log.ts';
import type { SegmentEntry } from './segment.ts';
import { type EntryPlace, EntryTable } from './table.ts';

// The segment log stores small responses, and the records of large ones, whose bodies are in `../blobs/`. One file per
// response, as in nginx, would cost an inode, a disk block and several system calls for each.
//
// A 2 KiB response is appended to the newest segment, and a hash table in memory notes its position. A new version is
// appended too, which leaves the old bytes dead. A large response is a row of the same table, which points to its blob.
// `evictor.ts` frees the space of both.
//
// - The oldest segment is always removed first, so a deletion record outlives every entry that it deletes.
// - Log and table change in the same order. A restart rebuilds the table, and the newest row of each key wins.
// - Each disk has its own log. An entry that moves to another disk leaves a deletion, so logs need no common order.
// - An entry for which the budget has no room waits in memory, where its row finds it, and then moves to the log.
// - Each entry has a checksum. A damaged one is dropped when it is read.
// - Writes are synced in batches, so a power failure can lose about the last second.

/** Maximum time that a look-up waits for the table to load, ms. */
const LOAD_WAIT_MS = 1_000;
/** Maximum attempts to read entries that keep moving. */
const READS_MAX = 4;
/** Rows of a failed disk that are removed at a time: a few milliseconds. */
const SWEEP_ROWS = 4_096;
/** Blocks of an index that are loaded at a time: about 20 ms. */
const BLOCKS_PER_TURN = 8;
/** Interval at which the counts are saved, real ms. */
const SAVE_MS = 3_600_000;
/** Bytes that wait for a failing disk, above which it takes only the deletions of its own entries. */
const DELETIONS_WAITING_MAX = 8 * 1024 * 1024;

/** Returns the length at which a segment is full. */
export const segmentBytesFor = (budgetBytes: number): number =>
  Math.min(SEGMENT_BYTES_MAX, Math.floor(budgetBytes / SEGMENTS_PER_BUDGET));

export interface SegmentStoreOptions extends Pick<World, 'clock' | 'random' | 'log' | 'metrics'> {
  readonly disks: DiskSet;
  /** The folder of the segments on each disk. */
  readonly folders: readonly Disk[];
  readonly policy: EntryPolicy;
  /** Key under which bodies are encrypted. */
  readonly secret: Uint8Array;
  /** Maximum number of entries. */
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
  /** By disk. One that has been absent since the start leaves a hole. */
  readonly #logs: SegmentLog[] = [];
  readonly #evictors: Evictor[] = [];
  readonly #abandoning = new Map<number, Promise<void>>();
  #attaching = Promise.resolve();
  /** Resolves when no log is being loaded into the table. */
  #loading: Promise<void>;
  readonly #table: EntryTable;
  readonly #codec: BodyCodec;
  readonly #limit: Limit;
  /** For each entry that waits for space, a promise that settles when it has stopped waiting. */
  readonly #waiting = new Set<Promise<void>>();
  /** While the table loads: the keys that have changed since the start, so that their rows on disk are outdated. */
  #changed: KeyHashSet | undefined = new KeyHashSet();
  /** Likewise, the tags that were discarded. */
  readonly #discarded = new Set<number>();
  /** Resolves when the counts are neither being restored nor saved. */
  #counting: Promise<void>;
  #cancelSave: (() => void) | undefined;
  #isClosed = false;

  private constructor(options: SegmentStoreOptions, logs: readonly SegmentLog[]) {
    const { capacity, policy, disks, metrics } = options;
    this.#options = options;
    this.#table = new EntryTable(capacity, policy.blobs, policy.now());
    this.#codec = new BodyCodec(options.secret);
    this.#limit = declareLimit(metrics, 'storage.objects', { max: capacity, used: () => this.count });
    for (const log of logs) this.#install(log);
    for (const [disk, space] of disks.spaces.entries())
      space.join({
        bytes: () => this.#evictors[disk]?.claimed ?? 0,
        free: (bytes) => this.#loading.then(() => this.#evictors[disk]?.free(bytes) ?? 0),
      });
    disks.onFailure = (disk) => this.#abandoning.set(disk, this.#abandon(disk));
    this.loaded = this.#load(logs);
    this.#loading = this.loaded;
    this.#counting = this.loaded.then(() => this.#resume());
  }

  #install(log: SegmentLog): void {
    const { policy, random, disks } = this.#options;
    const host: EvictorHost = {
      random,
      policy,
      table: this.#table,
      isHanging: () => disks.hanging.includes(log.number),
      read: (place) =>
        this.#read(place).catch((error) => (isHang(error) ? Promise.reject(error) : undefined)),
      evict: (place, needsDeletion) => this.#remove(place, 'evicted', needsDeletion),
    };
    this.#logs[log.number] = log;
    this.#evictors[log.number] = new Evictor(host, log, disks.spaces[log.number]!);
  }

  /** Opens the store without waiting for the table, which loads in the background, newest entries first. */
  static async open(options: SegmentStoreOptions): Promise<SegmentStore> {
    const { folders, disks } = options;
    const logs = folders.flatMap((folder, disk) =>
      disks.working.includes(disk) ? openLog(options, folder, disk) : [],
    );
    return new SegmentStore(options, await Promise.all(logs));
  }

  /**
   * Takes a disk back, one at a time. `prepare` runs when its old files are closed, and no `deleteWhere` can end without
   * it. Resolves when the deletions of all that it has missed are durable. Throws `STORE_*` or `CANCELLED`.
   */
  attach(disk: number, folder: Disk, prepare: () => Promise<Missed>): Promise<void> {
    const attached = Promise.all([this.#attaching, this.loaded, this.#abandoning.get(disk)]).then(
      async () => {
        const missed = await prepare();
        if (missed.isPurged)
          for await (const _ of deleteAndClose(await openLog(this.#options, folder, disk), missed.isPurged)) {
            await sleep(this.#options.clock, 0);
            if (this.#isClosed) throw new PresageError('CANCELLED');
          }
        const log = await openLog(this.#options, folder, disk);
        this.#install(log);
        this.#options.disks.add(disk);
        this.#changed = new KeyHashSet();
        this.#loading = this.#load([log], missed);
        await this.#loading;
        if (this.#isClosed) throw new PresageError('CANCELLED');
        for (const one of this.#working) this.#evictSoon(one);
        await log.flush(true);
      },
    );
    this.#attaching = attached.catch(() => undefined);
    return attached;
  }

  get #isLoading(): boolean {
    return this.#changed !== undefined;
  }

  get #working(): SegmentLog[] {
    return this.#options.disks.working.map((disk) => this.#logs[disk]!);
  }

  get count(): number {
    return this.#table.count;
  }

  get capacity(): number {
    return this.#table.capacity;
  }

  get bytes(): number {
    return this.#working.reduce((sum, { bytes }) => sum + bytes, 0);
  }

  get writeFailure(): ErrorCode | undefined {
    return this.#working.find(({ failure }) => failure)?.failure?.code;
  }

  countOf(key16: Key16): number {
    return Math.max(this.#table.withTag(tagOf(key16)).length, this.#isLoading ? 1 : 0);
  }

  tags(from: number, to: number): number[] {
    return this.#table.tags(from, to);
  }

  random(): EntrySummary | undefined {
    const place = this.#table.random(this.#options.random);
    return place && this.#table.summaryOf(place, this.#options.policy.now());
  }

  hasBlob(key: EntryKey, content: BlobHash): boolean {
    const blob = this.#table.placeOf(hashOf(key))?.blob;
    return !!blob && blob === this.#options.policy.blobs.rowOf(content);
  }

  async free(bytes: number, disk: number): Promise<void> {
    if (!this.#isLoading) await this.#evictors[disk]?.free(bytes);
  }

  async get(key16: Key16, isWritten = false): Promise<readonly Entry[]> {
    const tag = tagOf(key16);
    if (this.#isLoading && this.#table.withTag(tag).length === 0) await this.#waitForTable();
    if (isWritten && this.#isLoading) this.#discarded.add(tag);
    for (let reads = 1; ; reads += 1) {
      const places = this.#table.withTag(tag);
      const found = await Promise.all(places.map((place) => this.#read(place)));
      // The evictor may have moved entries while they were read.
      const isCurrent = places.every((place) => this.#table.find(place) === place.position);
      if (isCurrent || reads === READS_MAX)
        return found.flatMap((entry) => (entry?.key.startsWith(key16) ? [entry] : []));
    }
  }

  getNow(key16: Key16): readonly Entry[] | undefined {
    if (this.#isLoading) return undefined;
    const entries: Entry[] = [];
    for (const place of this.#table.withTag(tagOf(key16))) {
      const bytes = this.#logOf(place).readNow(place.position, place.units);
      if (!bytes) return undefined;
      const entry = this.#decode(bytes, place);
      if (entry?.key.startsWith(key16)) entries.push(entry);
    }
    return entries;
  }

  get shared(): SharedEntries {
    return this.#table;
  }

  isCurrent(entry: Entry): boolean {
    return this.#table.find(hashOf(entry.key)) === (entry as FoundEntry).position;
  }

  async put(
    key: EntryKey,
    record: Uint8Array,
    body: Uint8Array,
    { isEncrypted = false, blob }: EntryOptions = {},
  ): Promise<void> {
    if (record.length > MAX_RECORD_BYTES || body.length > MAX_BODY_BYTES)
      throw new PresageError('CONTENT_TOO_LARGE', 'a response does not fit into a segment');
    const { disks, policy } = this.#options;
    const hash = hashOf(key);
    const disk = (blob && policy.blobs.get(blob.content)?.disk) ?? disks.choose(key);
    const log = this.#logs[disk]!;
    if (!disks.working.includes(disk)) throw new PresageError('STORE_IO', 'the disk of a body has failed');
    log.refuseIfFailed();
    const stored = this.#codec.encode(body, isEncrypted);
    const encoding = stored.encoding | (blob ? IN_BLOB : 0);
    const bytes = encodeEntry({ kind: ENTRY, encoding, key, record, body: stored.bytes });
    const row = { ...hash, units: bytes.length / UNIT, blob: blob && printOf(blob.content, blob.size) };
    // No `await` until the table has the row, so that log and table change in the same order.
    const blobRow = row.blob ? policy.blobs.refer(row.blob, disk) : 0;
    const before = this.#table.placeOf(hash);
    if (!before && this.#table.isFull) this.#freeRows();
    const hasRoom = disks.spaces[disk]!.hasRoom(spaceFor(bytes));
    const position = hasRoom ? log.append(bytes, row) : log.hold(bytes);
    this.#changed?.add(hash);
    if (before) {
      this.#table.update(before, position, row.units, blobRow);
      void this.#releaseBlob(before);
      if (!hasRoom || this.#logOf(before) !== log) this.#deleteSoon(this.#logOf(before), hash);
    } else this.#table.use(this.#table.add(hash, position, row.units, blobRow), policy.now());
    this.#evictSoon(log);
    if (!hasRoom) {
      const waiting = this.#appendHeld(log, position, bytes, row);
      this.#waiting.add(waiting);
      await waiting.finally(() => this.#waiting.delete(waiting));
    }
    await log.flush();
  }

  /** Moves an entry to the log once there is space, unless it has been replaced or removed by then. */
  async #appendHeld(
    log: SegmentLog,
    position: number,
    bytes: Buffer,
    row: Omit<IndexRow, 'unit'>,
  ): Promise<void> {
    const space = this.#options.disks.spaces[log.number]!;
    const current = (): EntryPlace | undefined =>
      this.#table.find(row) === position ? this.#table.placeOf(row) : undefined;
    try {
      await space.reserve(spaceFor(bytes));
      space.release(spaceFor(bytes));
      const place = current();
      if (place) this.#table.update(place, log.append(bytes, row));
    } catch (error) {
      const place = current();
      if (place) void this.#remove(place, 'evicted', false);
      throw error;
    } finally {
      log.release(position);
    }
  }

  #evictSoon(log: SegmentLog): void {
    if (!this.#isLoading) void this.#evictors[log.number]!.run();
  }

  /** Appends a deletion to every log: a segment that is being cleaned may contain the entry even if the table does not. */
  async delete(key: EntryKey): Promise<void> {
    const logs = this.#working;
    const hash = hashOf(key);
    const place = this.#table.placeOf(hash);
    this.#changed?.add(hash);
    if (place) this.#table.remove(place);
    const released = place && this.#releaseBlob(place);
    // A failing log buffers only so many deletions, but never refuses that of its own entry, which would return at the
    // next start. Those cannot pile up, because a failing log gets no new entries.
    const own = place && this.#logOf(place);
    if (own) this.#deleteSoon(own, hash);
    const others = logs.filter((log) => log !== own);
    for (const log of others) log.refuseIfFailed(DELETIONS_WAITING_MAX);
    for (const log of others) appendDeletion(log, hash);
    for (const log of logs) this.#evictSoon(log);
    await Promise.all([released, ...logs.map((log) => log.flush(true))]);
  }

  discard(key16: Key16): void {
    if (this.#isLoading) this.#discarded.add(tagOf(key16));
    for (const place of this.#table.withTag(tagOf(key16))) void this.#remove(place, 'damaged', true);
  }

  async sync(): Promise<void> {
    await this.#loading;
    for (const log of this.#working) {
      await this.#evictors[log.number]?.finishCleaning();
      await log.flush(true);
    }
  }

  use(key: EntryKey): void {
    this.#table.use(this.#table.rowOf(hashOf(key)), this.#options.policy.now());
  }

  async *scan({ after = 0 }: ScanOptions = {}): AsyncGenerator<ScannedBatch> {
    await this.#inLogs();
    for (const log of this.#working)
      for (const segment of log.segments) {
        const start = log.positionOf(segment, 0);
        if (start + SEGMENT_UNITS <= after) continue;
        const isWanted = (row: IndexRow) =>
          start + row.unit > after && this.#table.find(row) === start + row.unit && !this.#isClosed;
        for await (const batch of segment.entries(isWanted)) yield this.#scanned(start, batch);
      }
  }

  async *deleteWhere(
    matches: (record: Uint8Array) => boolean,
    drop: (key: EntryKey) => Promise<void>,
  ): AsyncGenerator<number> {
    // A disk may return meanwhile.
    for (const done = new Set<SegmentLog>(); ;) {
      await this.#inLogs();
      const log = this.#working.find((one) => !done.has(one));
      if (!log) break;
      done.add(log);
      yield* this.#deleteIn(log, matches, drop);
    }
    await Promise.all(this.#working.map((log) => log.flush(true)));
  }

  async *#deleteIn(
    log: SegmentLog,
    ...[matches, drop]: Parameters<Entries['deleteWhere']>
  ): AsyncGenerator<number> {
    // The evictor moves entries to the head, so segments that begin meanwhile are read too.
    const next = (after: number) => log.segments.find(({ number }) => number > after);
    for (let segment = next(0); segment; segment = next(segment.number)) {
      const start = log.positionOf(segment, 0);
      const isLive = (row: IndexRow) => this.#table.find(row) === start + row.unit;
      // An entry that has only left the table may be loaded again by the next start.
      const mayBeServed = (row: IndexRow) => isLive(row) || this.#table.find(row) === 0;
      for await (const batch of segment.entries(mayBeServed)) {
        if (this.#isClosed) throw new PresageError('CANCELLED');
        const deletions = batch.flatMap(({ row, bytes }) => {
          const entry = mayBeServed(row) && decodeEntry(bytes);
          if (!entry || !matches(entry.record)) return [];
          return isLive(row) ? drop(entry.key) : this.delete(entry.key);
        });
        await Promise.all(deletions);
        yield deletions.length;
      }
    }
  }

  async compact(): Promise<void> {
    await this.loaded;
    for (const disk of this.#options.disks.working) await this.#evictors[disk]?.compact();
  }

  /** `start` is the position of the segment. */
  #scanned(start: number, batch: readonly SegmentEntry[]): ScannedBatch {
    const entries: ScannedEntry[] = [];
    const damaged: EntryKey[] = [];
    let length = 0;
    for (const { row, bytes } of batch) {
      length += bytes.length;
      const place = this.#table.placeOf(row);
      if (place?.position !== start + row.unit) continue;
      const entry = this.#decode(bytes, place);
      if (entry) entries.push({ ...entry, place: place.position });
      // The key of a damaged entry can be trusted if it matches the hash in the index.
      else if (isSameHash(keyAt(bytes, 0), row)) damaged.push(keyAt(bytes, 0));
    }
    return { entries, damaged, bytes: length };
  }

  async close(): Promise<void> {
    const isWhole = !this.#isLoading;
    this.#isClosed = true;
    await this.#counting;
    await this.#inLogs();
    this.#cancelSave?.();
    await Promise.all(this.#evictors.map((evictor) => evictor.stop()));
    await Promise.all(this.#working.map((log) => log.close()));
    if (isWhole) await this.#saveCounts();
  }

  /** Resolves when the table is loaded, and no entry that has been stored so far waits for space. */
  async #inLogs(): Promise<void> {
    await this.loaded;
    await Promise.allSettled(this.#waiting);
    await this.#attaching;
  }

  #logOf({ position }: EntryPlace): SegmentLog {
    return this.#logs[diskAt(position)]!;
  }

  /** Evicts from a full table. Rows are short then, and bytes are not, so what counts is the utility of a whole entry. */
  #freeRows(): void {
    const { policy, random } = this.#options;
    const sample = Array.from({ length: SAMPLE }, () => {
      const place = this.#table.random(random)!;
      const summary = this.#table.summaryOf(place, policy.now());
      return { place, utility: policy.utilityOf(summary) * summary.bytes };
    });
    for (const { place } of sample.sort(byUtility).slice(0, EVICTED_SHARE * SAMPLE)) {
      if (this.#table.rowOf(place) === 0) continue;
      this.#limit.reject();
      void this.#remove(place, 'evicted', true);
    }
  }

  /** Removes a row that the owner has not deleted. See `EvictorHost.evict`. */
  #remove(
    place: EntryPlace,
    reason: 'evicted' | 'damaged',
    needsDeletion: boolean,
  ): Promise<void> | undefined {
    const { policy } = this.#options;
    const summary = this.#table.summaryOf(place, policy.now());
    this.#table.remove(place);
    this.#changed?.add(place);
    if (needsDeletion) this.#deleteSoon(this.#logOf(place), place);
    policy.removed(summary, reason);
    return this.#releaseBlob(place);
  }

  /** Keeps an entry from coming back at the next start. Nobody waits for that: a full disk must be able to evict. */
  #deleteSoon(log: SegmentLog, hash: KeyHash): void {
    if (!this.#options.disks.working.includes(log.number)) return;
    appendDeletion(log, hash);
    log.flush().catch(() => undefined);
  }

  /** Reports the blob of a former row if no other has it. Only the record has the whole hash, which names the file. */
  #releaseBlob(place: EntryPlace): Promise<void> | undefined {
    const { blobs, blobOf, unused } = this.#options.policy;
    if (place.blob === 0 || !blobs.release(place.blob)) return undefined;
    const report = (bytes?: Buffer): void => {
      const record = bytes && decodeEntry(bytes)?.record;
      const content = record && blobOf(record)?.content;
      if (!content && blobs.referencesAt(place.blob) === 0) blobs.forget(place.blob);
      unused(content);
    };
    return this.#logOf(place)
      .read(place.position, place.units)
      .then(report, () => report());
  }

  /** Forgets the entries of a disk that has failed. */
  async #abandon(disk: number): Promise<void> {
    const { clock, policy } = this.#options;
    const stopped = this.#evictors[disk]!.stop();
    await this.#loading;
    for (const places of this.#table.batches(SWEEP_ROWS)) {
      if (this.#isClosed) break;
      for (const place of places) {
        if (policy.blobs.fileAt(place.blob)?.disk === disk) policy.blobs.forget(place.blob);
        if (diskAt(place.position) === disk) void this.#remove(place, 'damaged', false);
      }
      await sleep(clock, 0);
    }
    await stopped;
    await this.#logs[disk]!.close().catch(() => undefined);
  }

  async #read(place: EntryPlace): Promise<FoundEntry | undefined> {
    const log = this.#logOf(place);
    const bytes = await log.read(place.position, place.units).catch((error: unknown) => {
      if (this.#options.disks.report(log.number, coded(error, 'STORE_IO'))) return Buffer.alloc(0);
      throw error;
    });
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
      void this.#remove(place, 'damaged', false);
      this.#options.metrics.count('errors_total', { code: codeOf(error) });
      this.#options.log.warn('a stored response is damaged; it is fetched again when it is requested');
      return undefined;
    }
  }

  async #load(logs: readonly SegmentLog[], missed?: Missed): Promise<void> {
    await Promise.all(logs.map((log) => this.#loadLog(log, missed)));
    this.#changed = undefined;
    this.#discarded.clear();
  }

  /** Loads a log from the newest row to the oldest. Only the first row of each key counts. */
  async #loadLog(log: SegmentLog, missed?: Missed): Promise<void> {
    const deleted = new KeyHashSet();
    try {
      for (const segment of log.segments.filter(({ units }) => units > 0).reverse()) {
        let blocks = 0;
        for await (const rows of segment.rows(true)) {
          for (const row of rows) this.#loadRow(log, row, log.positionOf(segment, row.unit), deleted, missed);
          // Reads from the page cache do not let requests in.
          if (++blocks % BLOCKS_PER_TURN === 0) await sleep(this.#options.clock, 0);
        }
        // After a crash, the index is still missing. On a disk that cannot be written, it stays in memory.
        await segment.finish().catch(() => undefined);
        if ((this.#table.isFull && !missed) || this.#isClosed) break;
      }
    } catch (error) {
      if (isHang(error)) {
        await sleep(this.#options.clock, LOAD_WAIT_MS);
        return this.#isClosed ? undefined : this.#loadLog(log, missed);
      }
      // Stop here, because older segments may contain entries that the unreadable one deletes.
      this.#options.log.error('segment cannot be read; older segments are ignored', { error });
    }
    log.recount();
  }

  #loadRow(log: SegmentLog, row: IndexRow, position: number, deleted: KeyHashSet, missed?: Missed): void {
    if (row.units === 0) deleted.add(row);
    if (deleted.has(row)) return;
    const known = this.#table.placeOf(row);
    if (known && this.#logOf(known) === log) return;
    // What another disk has got during an absence is newer.
    const isOutdated =
      this.#changed?.has(row) ||
      this.#discarded.has(row.tag) ||
      (missed && (known !== undefined || missed.isWritten(row.tag)));
    if (!known && !isOutdated && !this.#table.isFull) {
      const blob = row.blob ? this.#options.policy.blobs.refer(row.blob, log.number) : 0;
      this.#table.add(row, position, row.units, blob);
      missed?.restored(row.tag);
      return;
    }
    deleted.add(row);
    if (known || isOutdated) this.#deleteSoon(log, row);
    // A crash has left the key on two disks, and nothing tells which entry is the newer one.
    if (known && !isOutdated) void this.#remove(known, 'damaged', true);
  }

  /** Starts the work that needs the whole table. */
  async #resume(): Promise<void> {
    await this.#withCounts((folder, table) =>
      restoreCounts(folder, table, this.#options.policy.now(), this.#options.clock),
    );
    if (this.#isClosed) return;
    // The operator may have lowered the budget.
    for (const log of this.#working) this.#evictSoon(log);
    this.#saveLater();
  }

  #saveLater(): void {
    this.#cancelSave = this.#options.clock.after(SAVE_MS, () => {
      this.#counting = this.#saveCounts().then(() => this.#saveLater());
    });
  }

  #saveCounts(): Promise<void> {
    return this.#withCounts((folder, table) => saveCounts(folder, table, this.#options.policy.now()));
  }

  /** Counts only guide evictions, so a failure is ignored. */
  async #withCounts(use: (folder: Disk, table: EntryTable) => Promise<void>): Promise<void> {
    const { folders, disks } = this.#options;
    if (this.count > 0) await use(folders[disks.working[0]!]!, this.#table).catch(() => undefined);
  }

  async #waitForTable(): Promise<void> {
    const { clock } = this.#options;
    const timeout = sleep(clock, LOAD_WAIT_MS);
    await Promise.race([this.loaded, timeout]);
  }
}

function openLog(options: SegmentStoreOptions, folder: Disk, number: number): Promise<SegmentLog> {
  const { disks, policy } = options;
  const calls = disks.calls[number];
  const disk = calls ? guarded(folder, calls) : folder;
  const space = disks.spaces[number]!;
  const segmentBytes = segmentBytesFor(space.budget);
  const failed = (error: PresageError, times: number): void => {
    disks.report(number, error);
    // The log repeats the write by itself. Evict ever more rarely, because another program may take all that is freed.
    if (isOutOfSpace(error.data.code) && Number.isInteger(Math.log2(times))) void space.relieve(segmentBytes);
  };
  return SegmentLog.open({ ...options, disk, number, blobOf: policy.blobOf, failed }, segmentBytes);
}
