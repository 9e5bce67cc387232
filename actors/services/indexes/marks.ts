import { randomInt } from 'node:crypto';

const ID_BYTES = 6;
/** An id and its mark. */
const RECORD_BYTES = ID_BYTES + 4;
/** The hash table has 2 ** PART_BITS parts, so that growing one never takes long. */
const PART_BITS = 6;
/** Keeps the author of an index from choosing ids that collide. No result depends on it. */
const SALT = randomInt(2 ** 32);

interface Part {
  /** The end of a record, or 0 in a free slot. At most half are taken. */
  slots: Uint32Array;
  size: number;
}

/**
 * A map from the 48-bit ids of files to their 32-bit marks, in the order of insertion. It takes 18 to 36 bytes a file,
 * outside the heap. A `Map` takes several times as much, and stops the event loop whenever it doubles.
 */
export class Marks {
  #records = Buffer.alloc(16 * RECORD_BYTES);
  #end = 0;
  readonly #parts: (Part | undefined)[] = [];

  get size(): number {
    return this.#end / RECORD_BYTES;
  }

  /** Each id with its mark, big-endian. */
  get records(): Buffer {
    return this.#records.subarray(0, this.#end);
  }

  get(id: number): number | undefined {
    const { slots } = this.#partOf(id);
    const end = slots[this.#slotOf(id, slots)];
    return end ? this.#records.readUInt32BE(end - 4) : undefined;
  }

  set(id: number, mark: number): void {
    const part = this.#partOf(id);
    const slot = this.#slotOf(id, part.slots);
    const end = part.slots[slot] || this.#append(id);
    this.#records.writeUInt32BE(mark, end - 4);
    if (part.slots[slot]) return;
    part.slots[slot] = end;
    part.size += 1;
    if (2 * part.size > part.slots.length) this.#grow(part);
  }

  *[Symbol.iterator](): Generator<[id: number, mark: number]> {
    yield* recordsIn(this.records);
  }

  #append(id: number): number {
    if (this.#end === this.#records.length) this.#records = Buffer.concat([this.#records], 2 * this.#end);
    this.#records.writeUIntBE(id, this.#end, ID_BYTES);
    this.#end += RECORD_BYTES;
    return this.#end;
  }

  #grow(part: Part): void {
    const slots = new Uint32Array(2 * part.slots.length);
    for (const end of part.slots) if (end) slots[this.#slotOf(this.#idBefore(end), slots)] = end;
    part.slots = slots;
  }

  #partOf(id: number): Part {
    const index = hashOf(id) >>> (32 - PART_BITS);
    this.#parts[index] ??= { slots: new Uint32Array(4), size: 0 };
    return this.#parts[index];
  }

  /** Returns the slot of an id, or the free one that it would take. */
  #slotOf(id: number, slots: Uint32Array): number {
    const mask = slots.length - 1;
    for (let slot = hashOf(id) & mask; ; slot = (slot + 1) & mask) {
      const end = slots[slot];
      if (!end || this.#idBefore(end) === id) return slot;
    }
  }

  #idBefore(end: number): number {
    return this.#records.readUIntBE(end - RECORD_BYTES, ID_BYTES);
  }
}

/** Reads what `Marks.records` returns. Throws `RangeError` at a record that is cut. */
export function* recordsIn(records: Buffer): Generator<[id: number, mark: number]> {
  for (let at = 0; at < records.length; at += RECORD_BYTES)
    yield [records.readUIntBE(at, ID_BYTES), records.readUInt32BE(at + ID_BYTES)];
}

function mixed(value: number): number {
  const product = Math.imul(value ^ (value >>> 16), 0x9e3779b1);
  return product ^ (product >>> 15);
}

const hashOf = (id: number): number => mixed(mixed(mixed(id ^ SALT) + Math.floor(id / 2 ** 32)));
