import { type BlobPrint, printOf } from '../../../protocol/core/blob-table.ts';
import { BriefMap } from '../../../protocol/core/brief-map.ts';
import type { Disk, DiskFile } from '../../../protocol/core/ports/disk.ts';
import type { EntryPolicy } from '../../../protocol/core/ports/entries.ts';
import { DELETION, decodeEntry, hashOf, IN_BLOB, type StoredEntry, statedUnits, UNIT } from './format.ts';
import { INDEX_ROW, type IndexRow, IndexRows, readIndex } from './index-file.ts';

/** Units that are read in one piece: 1 MiB, more than the longest entry. */
const WINDOW_UNITS = 16_384;
/** Maximum number of entries per read. Handling them takes a few milliseconds. */
const WINDOW_ENTRIES = 2_048;
/** Unwanted units between two entries for which one read is still faster than two. */
const GAP_UNITS = 512;

/** Names of a segment's files. The index lists the entries of the log. */
export const logName = (number: number): string => `${String(number).padStart(10, '0')}.log`;
export const indexName = (number: number): string => `${String(number).padStart(10, '0')}.rows`;
export const SEGMENT_FILE = /^\d{10}\.[a-z]+$/;

/** The folder of a segment, and how to read a record if the index is missing. */
export interface SegmentHome extends Pick<EntryPolicy, 'blobOf'> {
  readonly disk: Disk;
}

export function printIn(
  entry: StoredEntry | undefined,
  blobOf: SegmentHome['blobOf'],
): BlobPrint | undefined {
  const blob = entry && entry.encoding & IN_BLOB ? blobOf(entry.record) : undefined;
  return blob && printOf(blob.content, blob.size);
}

/** An entry as it is on disk. */
export interface SegmentEntry {
  readonly row: IndexRow;
  readonly bytes: Buffer;
}

/** A file of entries. Entries are appended until it is full, and never change. */
export class Segment {
  readonly number: number;
  /** Length, including entries that are not written yet. */
  units = 0;
  readonly #disk: Disk;
  readonly #blobOf: SegmentHome['blobOf'];
  /** Length of the index file, bytes. */
  #indexBytes = 0;
  #file: DiskFile | undefined;
  /** Rows of the index until it is written. */
  #rows: IndexRows | undefined;
  /** Entries that are not written yet, by their unit. */
  readonly #unwritten = new BriefMap<number, Buffer>();
  unwrittenBytes = 0;
  #readers = 0;
  #isRemoved = false;

  private constructor(number: number, { disk, blobOf }: SegmentHome) {
    this.#blobOf = blobOf;
    this.number = number;
    this.#disk = disk;
  }

  /** A new segment. Its file is created by the first `write`. */
  static create(number: number, home: SegmentHome): Segment {
    const segment = new Segment(number, home);
    segment.#rows = new IndexRows();
    return segment;
  }

  /** Opens a segment of an earlier process. `files`: names and lengths of all files. */
  static async open(number: number, home: SegmentHome, files: ReadonlyMap<string, number>): Promise<Segment> {
    const segment = new Segment(number, home);
    segment.units = Math.ceil((files.get(logName(number)) ?? 0) / UNIT);
    segment.#indexBytes = files.get(indexName(number)) ?? 0;
    segment.#file = await home.disk.open(logName(number));
    return segment;
  }

  /** Bytes on disk, including those that are not written yet. */
  get bytes(): number {
    return this.units * UNIT + (this.#rows?.bytes ?? this.#indexBytes);
  }

  /** Whether another program has deleted the file, so that further entries would not survive a restart. */
  get isDeleted(): boolean {
    return this.#file?.isDeleted?.() ?? false;
  }

  /** Returns the unit at which the entry starts. */
  append(entry: Buffer, { tag, mark, units, blob }: Omit<IndexRow, 'unit'>): number {
    const unit = this.units;
    this.#rows?.push({ tag, mark, unit, units, blob });
    this.#unwritten.set(unit, entry);
    this.unwrittenBytes += entry.length;
    this.units += entry.length / UNIT;
    return unit;
  }

  /** Writes the appended entries. After a failure, the next call writes the same bytes to the same position. */
  async write(isSynced: boolean): Promise<void> {
    if (this.units === 0) return;
    this.#file ??= await this.#disk.open(logName(this.number));
    const batch = this.#unwritten.values();
    let unit = this.units - this.unwrittenBytes / UNIT;
    if (batch.length > 0) await this.#file.write(batch, unit * UNIT);
    if (isSynced) await this.#file.sync();
    for (const { length } of batch) {
      this.#unwritten.delete(unit);
      this.unwrittenBytes -= length;
      unit += length / UNIT;
    }
  }

  /** Writes the index. A segment without one is read as a whole at the next start. */
  async finish(): Promise<void> {
    const rows = this.#rows;
    if (!rows || rows.length === 0) return;
    const file = await this.#disk.open(indexName(this.number));
    try {
      await rows.write(file);
    } finally {
      await file.close();
    }
    this.#indexBytes = rows.bytes;
    this.#rows = undefined;
  }

  /** Like `read`, if the bytes are in the page cache. */
  readNow(unit: number, units: number): Buffer | undefined {
    if (!this.#file?.readNow || this.#unwritten.get(unit)) return undefined;
    const bytes = Buffer.allocUnsafeSlow(units * UNIT);
    return this.#file.readNow(bytes, unit * UNIT) ? bytes : undefined;
  }

  async read(unit: number, units: number): Promise<Buffer> {
    const unwritten = this.#unwritten.get(unit);
    if (unwritten) return unwritten;
    const bytes = Buffer.allocUnsafeSlow(units * UNIT);
    this.#readers += 1;
    try {
      const length = await this.#file?.read(bytes, unit * UNIT);
      return bytes.subarray(0, length ?? 0);
    } finally {
      this.#readers -= 1;
      await this.#closeUnused();
    }
  }

  /** Rows of all entries and deletions in blocks, the last ones first if `isReversed`. */
  async *rows(isReversed = false): AsyncGenerator<Iterable<IndexRow>> {
    // Opening the index would create it again.
    if (this.#isRemoved) return;
    if (!this.#rows && (yield* this.#readIndex(isReversed))) return;
    this.#rows ??= await this.#scan();
    yield* this.#rows.blocks(isReversed);
  }

  async *#readIndex(isReversed: boolean): AsyncGenerator<Iterable<IndexRow>, boolean> {
    const file = await this.#disk.open(indexName(this.number)).catch(() => undefined);
    if (!file) return false;
    try {
      return yield* readIndex(file, INDEX_ROW, isReversed);
    } finally {
      await file.close();
    }
  }

  /** Lists the entries up to the first one that is torn or damaged. */
  async #scan(): Promise<IndexRows> {
    const rows = new IndexRows();
    for (let start = 0; start < this.units;) {
      const window = await this.read(start, Math.min(WINDOW_UNITS, this.units - start));
      let at = 0;
      for (let entry = decodeEntry(window); entry; entry = decodeEntry(window, at)) {
        const units = statedUnits(window, at);
        rows.push({
          ...hashOf(entry.key),
          unit: start + at / UNIT,
          units: entry.kind === DELETION ? 0 : units,
          blob: printIn(entry, this.#blobOf),
        });
        at += units * UNIT;
      }
      if (at === 0) break;
      start += at / UNIT;
    }
    await this.#file?.sync();
    return rows;
  }

  /** The entries whose rows are wanted, in batches that are read in one piece. */
  async *entries(isWanted: (row: IndexRow) => boolean): AsyncGenerator<readonly SegmentEntry[]> {
    for await (const rows of this.rows())
      yield* this.entriesOf([...rows].filter((row) => row.units > 0 && isWanted(row)));
  }

  /** Like `entries`, for rows in ascending order. */
  async *entriesOf(rows: readonly IndexRow[]): AsyncGenerator<readonly SegmentEntry[]> {
    let batch: IndexRow[] = [];
    let end = 0;
    for (const row of rows) {
      const next = row.unit + row.units;
      const isFar = next - (batch[0]?.unit ?? row.unit) > WINDOW_UNITS || row.unit - end > GAP_UNITS;
      if (batch.length > 0 && (isFar || batch.length === WINDOW_ENTRIES)) {
        yield await this.#readBatch(batch, end);
        batch = [];
      }
      batch.push(row);
      end = next;
    }
    if (batch.length > 0) yield await this.#readBatch(batch, end);
  }

  async #readBatch(rows: readonly IndexRow[], end: number): Promise<SegmentEntry[]> {
    const start = rows[0]?.unit ?? 0;
    // Entries that are not in the file yet would seem damaged, and be dropped.
    const unwritten = rows.map(({ unit }) => this.#unwritten.get(unit));
    const bytes = await this.read(start, end - start);
    return rows.map((row, index) => {
      const at = (row.unit - start) * UNIT;
      return { row, bytes: unwritten[index] ?? bytes.subarray(at, at + row.units * UNIT) };
    });
  }

  /** Deletes the files. Reads in progress still complete. */
  async remove(): Promise<void> {
    this.#isRemoved = true;
    // Delete the index first. After a crash in between, nothing would ever delete an index without a log.
    await this.#disk.remove(indexName(this.number));
    await this.#disk.remove(logName(this.number));
    await this.#closeUnused();
  }

  async close(): Promise<void> {
    this.#isRemoved = true;
    await this.#closeUnused();
  }

  async #closeUnused(): Promise<void> {
    if (!this.#isRemoved || this.#readers > 0) return;
    const file = this.#file;
    this.#file = undefined;
    await file?.close();
  }
}
