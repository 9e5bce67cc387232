import { PresageError } from './errors.ts';
import type { BlobHash } from './ids.ts';
import { SharedRows } from './shared-rows.ts';

/** The first 64 bits of the hash of a blob, and its size. */
export interface BlobPrint {
  readonly high: number;
  readonly low: number;
  readonly size: number;
}

/** With the hash, this names the file of a blob. */
export interface BlobFile {
  readonly size: number;
  readonly disk: number;
  /** After a start, it is false until the file has been opened. */
  readonly encrypted: boolean;
}

const [LOW, SIZE, STATE, COLUMNS] = [0, 1, 2, 3];
/** The parts of a state. References are counted in the upper bits, and stay at their maximum once they reach it. */
const [DISK, HAS_FILE, ENCRYPTED, REFERENCE] = [31, 32, 64, 128];
const REFERENCES_MAX = 2 ** 32 / REFERENCE - 1;
export const DISKS_MAX = DISK + 1;
/** Rows for blobs that have no entry yet, or no longer. */
const SPARE_ROWS = 65_536;
const READ_COUNTERS = 2 ** 18;

const wordOf = (hash: BlobHash, at: number): number => Number.parseInt(hash.slice(8 * at, 8 * at + 8), 16);

export const printOf = (hash: BlobHash, size: number): BlobPrint => ({
  high: wordOf(hash, 0),
  low: wordOf(hash, 1),
  size,
});

/** What another thread needs to read a table. Few sizes have upper bits, so that memory stays untouched. */
export interface BlobTableMemory {
  readonly rows: SharedArrayBuffer;
  readonly upperSizes: Uint16Array;
  /** Counts the reads of all threads that had to wait for a disk. Blobs share counters by their hash. */
  readonly diskReads: Uint32Array;
}

/**
 * The columns that only large entries have: size and disk of their blob. Entries with equal bodies share a row, which
 * counts them, and which is also found by the hash. It is filled from the indexes of the segments, not from a listing.
 *
 * Files are named and verified by the whole hash. If two blobs share a print, one counts as lost when it is read.
 */
export class BlobTable {
  readonly memory: BlobTableMemory;
  /** Number of files. */
  count = 0;
  readonly #rows: SharedRows;
  readonly #bytes = new Float64Array(DISKS_MAX);
  readonly #bytesOf: (file: BlobFile) => number;

  /** Creates a table for a number of entries, or reads that of another thread. `bytesOf` gives the length of a file. */
  constructor(from: number | BlobTableMemory, bytesOf = ({ size }: BlobFile): number => size) {
    const isNew = typeof from === 'number';
    this.#rows = new SharedRows(COLUMNS, isNew ? from + SPARE_ROWS : from.rows);
    const { memory: rows, capacity } = this.#rows;
    this.memory = isNew
      ? {
          rows,
          upperSizes: new Uint16Array(new SharedArrayBuffer(2 * capacity + 2)),
          diskReads: new Uint32Array(new SharedArrayBuffer(4 * READ_COUNTERS)),
        }
      : from;
    this.#bytesOf = bytesOf;
  }

  bytesOn(disk: number): number {
    return this.#bytes[disk]!;
  }

  /** Works in any thread. */
  get(hash: BlobHash): BlobFile | undefined {
    return this.#rows.consistently(() => this.fileAt(this.rowOf(hash)));
  }

  /** Returns 0 for an unknown blob. */
  rowOf(hash: BlobHash): number {
    return this.#find(wordOf(hash, 0), wordOf(hash, 1));
  }

  fileAt(row: number): BlobFile | undefined {
    const state = this.#rows.get(row, STATE);
    if (!(state & HAS_FILE)) return undefined;
    const size = this.memory.upperSizes[row]! * 2 ** 32 + this.#rows.get(row, SIZE);
    return { size, disk: state & DISK, encrypted: (state & ENCRYPTED) !== 0 };
  }

  referencesAt(row: number): number {
    return Math.floor(this.#rows.get(row, STATE) / REFERENCE);
  }

  /** Notes a new file, or another form of a known one. Throws `STORE_FULL`. */
  set(hash: BlobHash, file: BlobFile): void {
    this.#setFile(this.rowOf(hash) || this.#add(printOf(hash, file.size)), file);
  }

  /** Notes that a file is gone. Its entries find that out when they are read, so nobody has to search for them. */
  forget(row: number): void {
    if (!this.fileAt(row)) return;
    this.#setFile(row, undefined);
    this.#removeIfUnused(row);
  }

  /** Counts an entry on `disk`, where an unknown blob is taken to be too. Returns the row. Throws `STORE_FULL`. */
  refer(print: BlobPrint, disk: number): number {
    const known = this.#find(print.high, print.low);
    const row = known || this.#add(print);
    if (!known) this.#setFile(row, { size: print.size, disk, encrypted: false });
    this.#countReference(row, 1);
    return row;
  }

  /** The opposite of `refer`. Returns whether that leaves a file without entries. */
  release(row: number): boolean {
    this.#countReference(row, -1);
    return !this.#removeIfUnused(row) && this.referencesAt(row) === 0;
  }

  #countReference(row: number, change: 1 | -1): void {
    if (this.referencesAt(row) < REFERENCES_MAX)
      this.#rows.set(row, STATE, this.#rows.get(row, STATE) + change * REFERENCE);
  }

  #find(high: number, low: number): number {
    let row = this.#rows.find(high);
    while (row !== 0 && this.#rows.get(row, LOW) !== low) row = this.#rows.find(high, row);
    return row;
  }

  #add({ high, low }: BlobPrint): number {
    const rows = this.#rows;
    if (rows.count === rows.capacity)
      throw new PresageError('STORE_FULL', 'there are too many stored bodies: raise storage.objects');
    rows.fence();
    const row = rows.add(high);
    rows.set(row, LOW, low);
    rows.fence();
    return row;
  }

  #setFile(row: number, file: BlobFile | undefined): void {
    const rows = this.#rows;
    const size = file?.size ?? 0;
    const upper = Math.floor(size / 2 ** 32);
    const flags = file ? file.disk | HAS_FILE | (file.encrypted ? ENCRYPTED : 0) : 0;
    this.#countFile(this.fileAt(row), -1);
    this.#countFile(file, 1);
    rows.fence();
    rows.set(row, SIZE, size);
    if (this.memory.upperSizes[row] !== upper) this.memory.upperSizes[row] = upper;
    rows.set(row, STATE, this.referencesAt(row) * REFERENCE + flags);
    rows.fence();
  }

  #countFile(file: BlobFile | undefined, change: 1 | -1): void {
    if (!file) return;
    this.count += change;
    this.#bytes[file.disk]! += change * this.#bytesOf(file);
  }

  #removeIfUnused(row: number): boolean {
    if (this.#rows.get(row, STATE) !== 0) return false;
    this.#rows.fence();
    this.#rows.remove(row);
    this.#rows.fence();
    return true;
  }
}
