import { type BlobTable, DISKS_MAX } from '../../../protocol/core/blob-table.ts';
import {
  type EntryKey,
  type EntrySummary,
  type EntryTableMemory,
  SEAL_MAX,
  type SharedEntries,
} from '../../../protocol/core/ports/entries.ts';
import type { Random } from '../../../protocol/core/ports/random.ts';
import { SharedRows } from '../../../protocol/core/shared-rows.ts';
import { aged, idleMsOf, usesOf, withUse } from '../../../protocol/placement/use-count.ts';
import { diskAt, hashOf, type KeyHash, UNIT } from './format.ts';

/** The columns of a row, beside its tag. `SHAPE` has the mark and the length, and `BLOB` a row of the `BlobTable`. */
const [SHAPE, POSITION_HIGH, POSITION_LOW, BLOB, COUNT, COLUMNS] = [0, 1, 2, 3, 4, 5];
/** The bit above a seal: no thread has served the row since it was sealed. */
const UNUSED = SEAL_MAX + 1;
/** Share of all rows below which those of a group are searched for, since random draws would seldom find one. */
const RARE_SHARE = 1 / 128;
/** Rows that such a search collects for each that it returns. Neighbors are often slices of one file. */
const SEARCHED_PER_ROW = 16;

/** Time since the last use that is assumed without a count, demand ms. With none, all would seem to be in demand. */
const UNKNOWN_IDLE_MS = 6 * 3_600_000;

/** A row as it was at one moment. */
export interface EntryPlace extends KeyHash {
  readonly row: number;
  readonly position: number;
  readonly units: number;
  /** 0 if the entry contains its body. */
  readonly blob: number;
}

export type EntryKind = 'small' | 'large';

/** The rows of one kind on one disk form a group. Free rows are in group 0. */
const groupOf = (disk: number, kind: EntryKind): number => 2 * disk + (kind === 'small' ? 1 : 2);

/** The rows of the entries, as every thread can read them. They are found by 48 bits of their key. */
export class EntryRows {
  readonly memory: EntryTableMemory;
  protected readonly rows: SharedRows;

  /** Creates a table with a capacity, or reads that of the main thread. */
  constructor(from: number | EntryTableMemory) {
    const isNew = typeof from === 'number';
    this.rows = new SharedRows(COLUMNS, isNew ? from : from.rows);
    // The seals lie apart, so that they take no memory without HTTP threads.
    this.memory = isNew
      ? { rows: this.rows.memory, seals: new Uint32Array(new SharedArrayBuffer(4 * from + 4)) }
      : from;
  }

  /** Other threads than the main one must read through this. */
  consistently<T>(read: () => T): T {
    return this.rows.consistently(read);
  }

  sealAt(row: number): number {
    return Atomics.load(this.memory.seals, row) & SEAL_MAX;
  }

  /** Returns true once after a row has got its seal, in whichever thread asks first. */
  takeFirstUse(row: number): boolean {
    return Atomics.and(this.memory.seals, row, SEAL_MAX) > SEAL_MAX;
  }

  /** Returns the variants of a resource, and rarely another resource. */
  withTag(tag: number): EntryPlace[] {
    const found: EntryPlace[] = [];
    for (let row = this.rows.find(tag); row !== 0; row = this.rows.find(tag, row))
      found.push(this.placeAt(row));
    return found;
  }

  /** Returns 0 if there is no such entry. */
  rowOf({ tag, mark }: KeyHash): number {
    let row = this.rows.find(tag);
    while (row !== 0 && (this.rows.get(row, SHAPE) & 0xffff) !== mark) row = this.rows.find(tag, row);
    return row;
  }

  /** Position of an entry, or 0. */
  find(hash: KeyHash): number {
    return this.#positionAt(this.rowOf(hash));
  }

  placeOf(hash: KeyHash): EntryPlace | undefined {
    const row = this.rowOf(hash);
    return row === 0 ? undefined : this.placeAt(row);
  }

  /** Counts a use. If two threads do so in the same instant, one of the two may go uncounted. */
  use(row: number, now: number): void {
    if (row !== 0) this.rows.set(row, COUNT, withUse(this.rows.get(row, COUNT), now));
  }

  protected placeAt(row: number): EntryPlace {
    const shape = this.rows.get(row, SHAPE);
    return {
      row,
      tag: this.rows.hashOf(row),
      mark: shape & 0xffff,
      position: this.#positionAt(row),
      units: shape >>> 16,
      blob: this.rows.get(row, BLOB),
    };
  }

  #positionAt(row: number): number {
    return this.rows.get(row, POSITION_HIGH) * 2 ** 32 + this.rows.get(row, POSITION_LOW);
  }
}

/** The table of all entries, small and large, on all disks. Only the main thread has it. */
export class EntryTable extends EntryRows implements SharedEntries {
  readonly #blobs: BlobTable;
  readonly #groups: Buffer;
  readonly #groupSizes = new Uint32Array(2 * DISKS_MAX + 1);
  /** The row at which the last search for each group has ended. */
  readonly #hands = new Uint32Array(2 * DISKS_MAX + 1);
  readonly #units = new Float64Array(DISKS_MAX);
  /** Stands in for a count that no earlier run has saved. */
  readonly #unknownCount: number;

  constructor(capacity: number, blobs: BlobTable, now: number) {
    super(capacity);
    this.#blobs = blobs;
    this.#groups = Buffer.alloc(capacity + 1);
    this.#unknownCount = withUse(0, now - UNKNOWN_IDLE_MS);
  }

  get capacity(): number {
    return this.rows.capacity;
  }

  get count(): number {
    return this.rows.count;
  }

  get isFull(): boolean {
    return this.count >= this.capacity;
  }

  /** Size of the entries in the log of a disk, without replaced and deleted ones. */
  bytesOn(disk: number): number {
    return this.#units[disk]! * UNIT;
  }

  /** Adds the row of a new hash to a table that is not full. */
  add({ tag, mark }: KeyHash, position: number, units: number, blob: number): number {
    this.rows.fence();
    const row = this.rows.add(tag);
    this.rows.set(row, COUNT, 0);
    this.#fill(row, mark, position, units, blob);
    this.rows.fence();
    return row;
  }

  /** Points a row to another entry. It keeps its count. */
  update(place: EntryPlace, position: number, units = place.units, blob = place.blob): void {
    this.rows.fence();
    this.#clear(place);
    this.#fill(place.row, place.mark, position, units, blob);
    this.rows.fence();
  }

  remove(place: EntryPlace): void {
    this.rows.fence();
    this.#clear(place);
    this.#setSeal(place.row, 0);
    this.rows.remove(place.row);
    this.rows.fence();
  }

  seal(key: EntryKey, seal: number): void {
    this.#setSeal(this.rowOf(hashOf(key)), seal);
  }

  unseal(tag: number): void {
    for (const { row } of this.withTag(tag)) this.#setSeal(row, 0);
  }

  #setSeal(row: number, seal: number): void {
    if (row !== 0 && this.sealAt(row) !== seal) Atomics.store(this.memory.seals, row, seal | UNUSED);
  }

  summaryOf({ row, tag, units, blob }: EntryPlace, now: number): EntrySummary {
    const count = this.countAt(row);
    const bytes = units * UNIT + (this.#blobs.fileAt(blob)?.size ?? 0);
    return { tag, bytes, uses: usesOf(count, now), idleMs: idleMsOf(count, now) };
  }

  countAt(row: number): number {
    return this.rows.get(row, COUNT) || this.#unknownCount;
  }

  /** Returns the count of a row, after `aged`. */
  ageCount(row: number, now: number): number {
    const count = aged(this.countAt(row), now);
    if (count !== this.countAt(row)) this.rows.set(row, COUNT, count);
    return count;
  }

  /** Takes the count of an earlier run, and adds the use that the entry may have had since the start. */
  restoreCount(hash: KeyHash, count: number, now: number): void {
    const row = this.rowOf(hash);
    if (row !== 0) this.rows.set(row, COUNT, this.rows.get(row, COUNT) ? withUse(count, now) : count);
  }

  /** Yields all rows, at most `size` at a time. Those that are added meanwhile may be missing. */
  *batches(size: number): Generator<readonly EntryPlace[]> {
    for (let row = 1; row <= this.rows.highest;) {
      const batch: EntryPlace[] = [];
      for (; row <= this.rows.highest && batch.length < size; row += 1)
        if (this.#groups[row] !== 0) batch.push(this.placeAt(row));
      yield batch;
    }
  }

  tags(from: number, to: number): number[] {
    return this.rows.hashesIn(from, to);
  }

  /** Returns a random row of the whole table. */
  random(random: Random): EntryPlace | undefined {
    let left = Math.floor(random.float() * this.count);
    for (let group = 1; group < this.#groupSizes.length; group += 1) {
      left -= this.#groupSizes[group]!;
      if (left < 0) return this.#sample(group, 1, random)[0];
    }
    return undefined;
  }

  /** Returns up to `count` different random rows of a kind on a disk. A few large files may have half of its bytes. */
  sample(disk: number, kind: EntryKind, count: number, random: Random): EntryPlace[] {
    return this.#sample(groupOf(disk, kind), count, random);
  }

  #sample(group: number, count: number, random: Random): EntryPlace[] {
    const { highest } = this.rows;
    const size = this.#groupSizes[group]!;
    if (size <= count) return this.#search(group, size).map((row) => this.placeAt(row));
    const found =
      size < RARE_SHARE * highest && this.#search(group, Math.min(size, SEARCHED_PER_ROW * count));
    const rows = new Set<number>();
    for (let drawn = 0; drawn < count;) {
      const draw = random.float();
      const row = found ? found[Math.floor(draw * found.length)]! : 1 + Math.floor(draw * highest);
      if (this.#groups[row] !== group) continue;
      rows.add(row);
      drawn += 1;
    }
    return [...rows].map((row) => this.placeAt(row));
  }

  /** Returns the next rows of a group, going round the table like the hand of a clock. */
  #search(group: number, count: number): number[] {
    const groups = this.#groups.subarray(0, this.rows.highest + 1);
    return Array.from({ length: count }, () => {
      const next = groups.indexOf(group, this.#hands[group]! + 1);
      this.#hands[group] = next < 0 ? groups.indexOf(group) : next;
      return this.#hands[group];
    });
  }

  #fill(row: number, mark: number, position: number, units: number, blob: number): void {
    const disk = diskAt(position);
    const group = groupOf(disk, blob === 0 ? 'small' : 'large');
    this.rows.set(row, SHAPE, (units << 16) | mark);
    this.rows.set(row, POSITION_HIGH, Math.floor(position / 2 ** 32));
    this.rows.set(row, POSITION_LOW, position >>> 0);
    this.rows.set(row, BLOB, blob);
    this.#groups[row] = group;
    this.#groupSizes[group]! += 1;
    this.#units[disk]! += units;
  }

  #clear({ row, position, units }: EntryPlace): void {
    this.#groupSizes[this.#groups[row]!]! -= 1;
    this.#groups[row] = 0;
    this.#units[diskAt(position)]! -= units;
  }
}
