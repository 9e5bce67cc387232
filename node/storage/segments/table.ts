import { PresageError } from '../../../protocol/core/errors.ts';
import type { EntrySummary } from '../../../protocol/core/ports/entries.ts';
import type { Random } from '../../../protocol/core/ports/random.ts';
import { isMarkedSize, type KeyHash, UNIT, unitsOfSize } from './format.ts';

/** Maximum load factor. Above it, linear probing becomes slow. */
const LOAD = 0.8;
/** Extra slots for entries that arrive while old ones are being evicted. */
const SPARE_SLOTS = 8_192;
const USES_MAX = 255;
/** Maximum number of slots that are searched per entry of a sample, in case the table is nearly empty. */
const SEARCHED_SLOTS = 8_192;
/** Slots are counted in blocks of 2 to this power, so that a sample skips the empty parts of the table. */
const BLOCK_BITS = 7;

/** Reads one field of a slot. Slot numbers are always in range. */
const at = (field: Uint32Array | Uint16Array | Uint8Array, slot: number): number => field[slot]!;

/** Location of an entry in the log. */
export interface EntryPlace extends KeyHash {
  readonly position: number;
  readonly units: number;
}

/**
 * Hash table that finds entries by 48 bits of their key, with 13 bytes per slot. Linear probing starts at the slot that
 * the tag selects, so the variants of a resource are neighbors. Positions are never 0.
 */
export class EntryTable {
  readonly capacity: number;
  readonly #slots: number;
  readonly #tags: Uint32Array;
  readonly #marks: Uint16Array;
  /** 0 in an empty slot. */
  readonly #positions: Uint32Array;
  /** 0 for a deletion (tombstone). */
  readonly #sizes: Uint16Array;
  readonly #uses: Uint8Array;
  /** Used slots of each block. */
  readonly #usedInBlock: Uint8Array;
  /** Used slots, including those of deletions. */
  #used = 0;
  #deletions = 0;
  #units = 0;
  /** Whether deletions leave tombstones, so that `addOlder` does not restore deleted entries. */
  #keepsDeletions = true;

  constructor(capacity: number) {
    this.capacity = capacity;
    this.#slots = Math.ceil(capacity / LOAD) + SPARE_SLOTS;
    this.#tags = new Uint32Array(this.#slots);
    this.#marks = new Uint16Array(this.#slots);
    this.#positions = new Uint32Array(this.#slots);
    this.#sizes = new Uint16Array(this.#slots);
    this.#uses = new Uint8Array(this.#slots);
    this.#usedInBlock = new Uint8Array((this.#slots >>> BLOCK_BITS) + 1);
  }

  get count(): number {
    return this.#used - this.#deletions;
  }

  /** Size of all entries in the log, without replaced and deleted ones. */
  get bytes(): number {
    return this.#units * UNIT;
  }

  get isFull(): boolean {
    return this.#used >= this.capacity;
  }

  /** Position of an entry, or 0. */
  find(hash: KeyHash): number {
    const slot = this.#slotOf(hash);
    return slot < 0 || this.#sizes[slot] === 0 ? 0 : at(this.#positions, slot);
  }

  withTag(tag: number): EntryPlace[] {
    const found: EntryPlace[] = [];
    for (let slot = this.#home(tag); this.#positions[slot] !== 0; slot = this.#next(slot)) {
      const size = at(this.#sizes, slot);
      if (this.#tags[slot] === tag && size > 0)
        found.push({
          tag,
          mark: at(this.#marks, slot),
          position: at(this.#positions, slot),
          units: unitsOfSize(size),
        });
    }
    return found;
  }

  summary(hash: KeyHash): EntrySummary | undefined {
    const slot = this.#slotOf(hash);
    return slot < 0 ? undefined : this.#summaryAt(slot);
  }

  /** Adds an entry, or replaces the one with the same hash. */
  set(hash: KeyHash, position: number, size: number, uses: number): void {
    let slot = this.#home(hash.tag);
    while (this.#positions[slot] !== 0 && !this.#is(slot, hash)) slot = this.#next(slot);
    // A search ends at an empty slot, so one must remain.
    if (this.#positions[slot] === 0 && this.#used === this.#slots - 1)
      throw new PresageError('STORE_FULL', 'there are too many stored responses: raise storage.objects');
    if (this.#positions[slot] === 0) this.#countUsed(slot, 1);
    else this.#release(slot);
    this.#units += unitsOfSize(size);
    this.#tags[slot] = hash.tag;
    this.#marks[slot] = hash.mark;
    this.#positions[slot] = position;
    this.#sizes[slot] = size;
    this.#uses[slot] = uses;
    if (size === 0) this.#deletions += 1;
  }

  /** Adds an entry or a deletion (size 0) from the disk, unless a later one is known or the table is full. */
  addOlder(hash: KeyHash, position: number, size: number): void {
    if (!this.isFull && this.#slotOf(hash) < 0) this.set(hash, position, size, 0);
  }

  /** Removes an entry, also one that `addOlder` has not added yet. */
  remove(hash: KeyHash): void {
    if (this.#keepsDeletions) this.set(hash, 1, 0, 0);
    else {
      const slot = this.#slotOf(hash);
      if (slot >= 0) this.#empty(slot);
    }
  }

  /**
   * Stops keeping tombstones, and clears those in the `count` slots starting at `from`. Returns the slot at which to
   * continue, or undefined if no tombstone is left.
   */
  forgetDeletions(from: number, count: number): number | undefined {
    this.#keepsDeletions = false;
    const end = Math.min(this.#slots, from + count);
    for (let slot = from; slot < end && this.#deletions > 0; slot += 1)
      while (this.#positions[slot] !== 0 && this.#sizes[slot] === 0) this.#empty(slot);
    // A removal between two calls can shift a tombstone into the cleared range, so another round may be needed.
    if (this.#deletions === 0) return undefined;
    return end === this.#slots ? 0 : end;
  }

  use(hash: KeyHash): void {
    const slot = this.#slotOf(hash);
    if (slot >= 0) this.#uses[slot] = Math.min(USES_MAX, at(this.#uses, slot) + 1);
  }

  /** Up to `count` random entries, with repetitions. Marked ones are only included on request. */
  sample(
    count: number,
    random: Random,
    includesMarked = false,
  ): { readonly hash: KeyHash; readonly summary: EntrySummary }[] {
    const sample: { hash: KeyHash; summary: EntrySummary }[] = [];
    const wanted = Math.min(count, this.count);
    const randomSlot = () => Math.floor(random.float() * this.#slots);
    let slot = randomSlot();
    for (let left = count * SEARCHED_SLOTS; left > 0 && sample.length < wanted; left -= 1) {
      slot = this.#nextInUsedBlock(slot);
      const size = at(this.#sizes, slot);
      if (this.#positions[slot] === 0 || size === 0 || (isMarkedSize(size) && !includesMarked)) continue;
      const hash = { tag: at(this.#tags, slot), mark: at(this.#marks, slot) };
      sample.push({ hash, summary: this.#summaryAt(slot) });
      slot = randomSlot();
    }
    return sample;
  }

  #summaryAt(slot: number): EntrySummary {
    const bytes = unitsOfSize(at(this.#sizes, slot)) * UNIT;
    return { tag: at(this.#tags, slot), bytes, uses: at(this.#uses, slot) };
  }

  #is(slot: number, { tag, mark }: KeyHash): boolean {
    return this.#tags[slot] === tag && this.#marks[slot] === mark;
  }

  #slotOf(hash: KeyHash): number {
    for (let slot = this.#home(hash.tag); this.#positions[slot] !== 0; slot = this.#next(slot))
      if (this.#is(slot, hash)) return slot;
    return -1;
  }

  #home(tag: number): number {
    return Math.floor((tag / 2 ** 32) * this.#slots);
  }

  #next(slot: number): number {
    return slot + 1 === this.#slots ? 0 : slot + 1;
  }

  /** The table must not be empty. */
  #nextInUsedBlock(slot: number): number {
    const next = this.#next(slot);
    let block = next >>> BLOCK_BITS;
    if (this.#usedInBlock[block] !== 0) return next;
    while (this.#usedInBlock[block] === 0) block = block + 1 === this.#usedInBlock.length ? 0 : block + 1;
    return block << BLOCK_BITS;
  }

  #countUsed(slot: number, change: 1 | -1): void {
    this.#used += change;
    this.#usedInBlock[slot >>> BLOCK_BITS]! += change;
  }

  /** Stops counting the entry or the deletion in a used slot. */
  #release(slot: number): void {
    const size = at(this.#sizes, slot);
    if (size === 0) this.#deletions -= 1;
    this.#units -= unitsOfSize(size);
  }

  /** Empties a slot and moves up later entries that would not be found behind the gap. */
  #empty(gap: number): void {
    this.#release(gap);
    for (let slot = this.#next(gap); this.#positions[slot] !== 0; slot = this.#next(slot)) {
      const home = this.#home(at(this.#tags, slot));
      const isReachable = gap <= slot ? home > gap && home <= slot : home > gap || home <= slot;
      if (isReachable) continue;
      this.#tags[gap] = at(this.#tags, slot);
      this.#marks[gap] = at(this.#marks, slot);
      this.#positions[gap] = at(this.#positions, slot);
      this.#sizes[gap] = at(this.#sizes, slot);
      this.#uses[gap] = at(this.#uses, slot);
      gap = slot;
    }
    this.#positions[gap] = 0;
    this.#countUsed(gap, -1);
  }
}
