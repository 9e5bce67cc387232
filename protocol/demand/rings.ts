/** Resolutions of a series: minutes for an hour, ten minutes for a day, hours for three weeks. `offset`: first cell. */
const RINGS = {
  minute: { stepMs: 60_000, length: 60, offset: 0 },
  ten: { stepMs: 600_000, length: 144, offset: 60 },
  hour: { stepMs: 3_600_000, length: 505, offset: 204 },
} as const;
export type RingName = keyof typeof RINGS;
/** How far back a series reaches, ms. */
export const SERIES_MS = RINGS.hour.stepMs * RINGS.hour.length;
const RING_LIST = Object.values(RINGS);

/** Counts of complete buckets, oldest first, and the start of the oldest, ms. */
export interface Counts {
  readonly start: number;
  readonly stepMs: number;
  readonly values: number[];
}

const CELLS = RINGS.hour.offset + RINGS.hour.length;
/** On disk, so many hours form a ring, as they always have. Earlier ones follow it, by their age. */
const SAVED_RING_HOURS = 336;
/** Number of slots that are allocated together, so that an empty history takes little memory. */
const CHUNK_SLOTS = 512;
/** Largest size of one series, bytes. */
export const RING_BYTES = CELLS * 4 + 8;
const COUNT_MAX = 0xffff_ffff;

/** The cells of `CHUNK_SLOTS` series. They are as narrow as their counts allow, because most series have few requests. */
class Chunk {
  #cells: Uint8Array | Uint16Array | Uint32Array = new Uint8Array(CHUNK_SLOTS * CELLS);
  #countMax = 0xff;
  /** Time of the newest count in each slot, ms; 0 if empty. */
  readonly #heads = new Float64Array(CHUNK_SLOTS);

  get(slot: number, cell: number): number {
    return this.#cells[(slot % CHUNK_SLOTS) * CELLS + cell]!;
  }

  set(slot: number, cell: number, count: number): void {
    if (count > this.#countMax) this.#widen(count);
    this.#cells[(slot % CHUNK_SLOTS) * CELLS + cell] = count;
  }

  head(slot: number): number {
    return this.#heads[slot % CHUNK_SLOTS]!;
  }

  setHead(slot: number, at: number): void {
    this.#heads[slot % CHUNK_SLOTS] = at;
  }

  clear(slot: number): void {
    const start = (slot % CHUNK_SLOTS) * CELLS;
    this.#cells.fill(0, start, start + CELLS);
    this.setHead(slot, 0);
  }

  #widen(count: number): void {
    const isShort = count <= 0xffff;
    this.#cells = isShort ? new Uint16Array(this.#cells) : new Uint32Array(this.#cells);
    this.#countMax = isShort ? 0xffff : Number.POSITIVE_INFINITY;
  }
}

/**
 * Request counts of many series at three resolutions. A series is a slot of 709 counters of up to 32 bits in three ring
 * buffers, addressed by its number. Buckets are aligned to Unix time.
 */
export class Rings {
  readonly slotsMax: number;
  readonly #chunks: Chunk[] = [];
  readonly #free: number[] = [];
  #used = 0;

  constructor(slotsMax: number) {
    this.slotsMax = Math.max(1, Math.trunc(slotsMax));
  }

  /** Number of slots in use. */
  get size(): number {
    return this.#used - this.#free.length;
  }

  /** Allocates an empty slot. Returns -1 if all are in use. */
  open(): number {
    const free = this.#free.pop();
    if (free !== undefined) return free;
    if (this.#used >= this.slotsMax) return -1;
    if (this.#used === this.#chunks.length * CHUNK_SLOTS) this.#chunks.push(new Chunk());
    this.#used += 1;
    return this.#used - 1;
  }

  close(slot: number): void {
    this.#chunk(slot).clear(slot);
    this.#free.push(slot);
  }

  /** Adds `count` at time `at`, ms, to the rings that reach back to it. */
  add(slot: number, at: number, count: number): void {
    const chunk = this.#chunk(slot);
    const head = chunk.head(slot);
    for (const { stepMs, length, offset } of RING_LIST) {
      const bucket = Math.floor(at / stepMs);
      const newest = Math.floor(head / stepMs);
      if (bucket <= newest - length) continue;
      if (bucket > newest) {
        const stale = Math.min(length, bucket - newest);
        for (let k = 0; k < stale; k += 1) chunk.set(slot, offset + ((bucket - k) % length), 0);
      }
      const cell = offset + (bucket % length);
      chunk.set(slot, cell, Math.min(COUNT_MAX, chunk.get(slot, cell) + count));
    }
    if (at > head) chunk.setHead(slot, at);
  }

  /** Deletes the buckets after that of `now`, so that the rings take counts of the present again. */
  cut(slot: number, now: number): void {
    const chunk = this.#chunk(slot);
    const head = chunk.head(slot);
    for (const { stepMs, length, offset } of RING_LIST) {
      const newest = Math.floor(head / stepMs);
      const later = Math.min(length, newest - Math.floor(now / stepMs));
      for (let k = 0; k < later; k += 1) chunk.set(slot, offset + ((newest - k) % length), 0);
    }
    chunk.setHead(slot, Math.min(head, now));
  }

  /** Returns the counts of the complete buckets before `now`, but none before the bucket that contains `from`. */
  read(slot: number, name: RingName, now: number, from = 0): Counts {
    const chunk = this.#chunk(slot);
    const { stepMs, length, offset } = RINGS[name];
    const newest = Math.floor(chunk.head(slot) / stepMs);
    const end = Math.floor(now / stepMs);
    // The bucket of `now` is incomplete, and its cell may still contain the oldest one.
    const oldest = Math.min(end, Math.max(end - length + 1, Math.floor(from / stepMs)));
    const values: number[] = [];
    for (let bucket = oldest; bucket < end; bucket += 1) {
      const isKept = bucket <= newest && bucket > newest - length;
      values.push(isKept ? chunk.get(slot, offset + (bucket % length)) : 0);
    }
    return { start: oldest * stepMs, stepMs, values };
  }

  /**
   * Fills an empty slot with a share of another slot's counts. `share` returns it, 0 … 1, for the start of a bucket.
   * Remainders are carried over to the next bucket, so that rounding loses nothing.
   */
  copy(from: number, to: number, share: (at: number) => number): void {
    const source = this.#chunk(from);
    const target = this.#chunk(to);
    const head = source.head(from);
    for (const { stepMs, length, offset } of RING_LIST) {
      const newest = Math.floor(head / stepMs);
      let due = 0.5;
      for (let bucket = Math.max(0, newest - length + 1); bucket <= newest; bucket += 1) {
        const cell = offset + (bucket % length);
        due += source.get(from, cell) * share(bucket * stepMs);
        const whole = Math.floor(due);
        target.set(to, cell, whole);
        due -= whole;
      }
    }
    target.setHead(to, head);
  }

  /** A slot for the database: the time of its newest count, then the cells that are not 0 as (cell, count) pairs. */
  save(slot: number): number[] {
    const chunk = this.#chunk(slot);
    const saved = [chunk.head(slot)];
    for (let cell = 0; cell < CELLS; cell += 1) {
      const count = chunk.get(slot, cell);
      if (count > 0) saved.push(savedCellOf(cell, chunk.head(slot)), count);
    }
    return saved;
  }

  /** Restores a slot from `save`. Ignores cells that do not exist. */
  load(slot: number, [head = 0, ...pairs]: readonly number[]): void {
    const chunk = this.#chunk(slot);
    chunk.setHead(slot, head);
    for (const [i, cell] of pairs.entries()) {
      const count = pairs[i + 1];
      if (i % 2 === 0 && count !== undefined && cell >= 0 && cell < CELLS)
        chunk.set(slot, loadedCellOf(cell, head), count);
    }
  }

  #chunk(slot: number): Chunk {
    return this.#chunks[Math.floor(slot / CHUNK_SLOTS)]!;
  }
}

const modulo = (value: number, length: number): number => ((value % length) + length) % length;

function savedCellOf(cell: number, head: number): number {
  const { stepMs, length, offset } = RINGS.hour;
  if (cell < offset) return cell;
  const newest = Math.floor(head / stepMs);
  const age = modulo(newest - (cell - offset), length);
  return offset + (age < SAVED_RING_HOURS ? modulo(newest - age, SAVED_RING_HOURS) : age);
}

function loadedCellOf(saved: number, head: number): number {
  const { stepMs, length, offset } = RINGS.hour;
  if (saved < offset) return saved;
  const [newest, place] = [Math.floor(head / stepMs), saved - offset];
  const age = place < SAVED_RING_HOURS ? modulo(newest - place, SAVED_RING_HOURS) : place;
  return offset + modulo(newest - age, length);
}
