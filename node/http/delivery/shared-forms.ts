import { crc32 } from 'node:zlib';

// HTTP threads hand each other the bodies that they have compressed, because a copy costs a hundredth of a compression.
//
// The bodies lie in a ring of shared memory, where each new one overwrites the oldest. There are no locks, so a thread that
// hangs cannot block the others. Instead, a reader copies an entry, and then checks that it was not overwritten meanwhile.

/** Entries start at multiples of this. Positions count these units, and only grow. */
const UNIT = 64;
/** An entry has the CRC-32 of its key and body, the length of its body, then these two. */
const HEADER_BYTES = 8;
/** Bytes of the ring for each slot of the index, and the number of slots that a key may use. */
const BYTES_PER_SLOT = 256;
const WAYS = 4;
/** Share of the memory for one entry at most. So much follows the ring, and no entry has to wrap around. */
const ENTRY_SHARE = 1 / 8;

export interface FormsMemory {
  readonly bytes: SharedArrayBuffer;
  /** Positions of entries, by the hash of their key. */
  readonly slots: Uint32Array;
  /** The position of the next entry. */
  readonly next: Uint32Array;
}

export const formsMemory = (bytes: number): FormsMemory => ({
  bytes: new SharedArrayBuffer(bytes),
  slots: new Uint32Array(new SharedArrayBuffer(4 * WAYS * Math.ceil(bytes / BYTES_PER_SLOT / WAYS))),
  next: new Uint32Array(new SharedArrayBuffer(4)),
});

/** Compressed bodies that all threads can add and find. A key is ASCII, and must always stand for the same content. */
export class SharedForms {
  readonly #bytes: Buffer;
  readonly #slots: Uint32Array;
  readonly #next: Uint32Array;
  readonly #entryBytesMax: number;
  readonly #ringUnits: number;

  constructor({ bytes, slots, next }: FormsMemory) {
    this.#bytes = Buffer.from(bytes);
    this.#slots = slots;
    this.#next = next;
    this.#entryBytesMax = Math.floor(ENTRY_SHARE * bytes.byteLength);
    this.#ringUnits = Math.floor((bytes.byteLength - this.#entryBytesMax) / UNIT);
  }

  /** Returns a copy of a body. */
  get(key: string): Uint8Array | undefined {
    const hash = crc32(key);
    for (const slot of this.#slotsOf(hash)) {
      const position = Atomics.load(this.#slots, slot);
      const at = this.#offsetOf(position);
      const start = at + HEADER_BYTES + key.length;
      if (this.#isOverwritten(position) || this.#bytes.toString('latin1', at + HEADER_BYTES, start) !== key)
        continue;
      const body = new Uint8Array(this.#bytes.subarray(start, start + this.#bytes.readUInt32LE(at + 4)));
      // Verify the checksum: a writer that was stuck while the ring wrapped around may have damaged the entry.
      if (crc32(body, hash) === this.#bytes.readUInt32LE(at) && !this.#isOverwritten(position)) return body;
    }
    return undefined;
  }

  /** Does nothing if the body is too large. */
  add(key: string, body: Uint8Array): void {
    const length = HEADER_BYTES + key.length + body.length;
    if (length > this.#entryBytesMax) return;
    const hash = crc32(key);
    const position = Atomics.add(this.#next, 0, Math.ceil(length / UNIT));
    const at = this.#offsetOf(position);
    this.#bytes.writeUInt32LE(crc32(body, hash), at);
    this.#bytes.writeUInt32LE(body.length, at + 4);
    this.#bytes.write(key, at + HEADER_BYTES, 'latin1');
    this.#bytes.set(body, at + HEADER_BYTES + key.length);
    const ageAt = (slot: number): number => this.#ageOf(Atomics.load(this.#slots, slot));
    const oldest = this.#slotsOf(hash).reduce((a, b) => (ageAt(b) > ageAt(a) ? b : a));
    Atomics.store(this.#slots, oldest, position);
  }

  #slotsOf(hash: number): number[] {
    const first = WAYS * (hash % (this.#slots.length / WAYS));
    return Array.from({ length: WAYS }, (_, way) => first + way);
  }

  #offsetOf(position: number): number {
    return (position % this.#ringUnits) * UNIT;
  }

  #ageOf(position: number): number {
    return (Atomics.load(this.#next, 0) - position) >>> 0;
  }

  #isOverwritten(position: number): boolean {
    return this.#ageOf(position) > this.#ringUnits;
  }
}
