import type { Key16 } from '../../../protocol/core/ids.ts';
import type { ChangeCounters, Snapshot } from './change-counters.ts';

/** The words of a slot. `version` is odd while the main thread writes the others. */
const AT = { version: 0, key: 1, note: 5, sum: 10, length: 11, counters: 12 };
const KEY_WORDS = AT.note - AT.key;
const SLOT_WORDS = 24;
const SLOT_BYTES = SLOT_WORDS * Uint32Array.BYTES_PER_ELEMENT;
/** Number of slots in which a resource may be. */
const WAYS = 4;
const SLOTS_MAX = 2 ** 18;
/** No segment has this number. */
const PASSED = 0;

/** Where the response for a resource is on disk. The last two fields tell it from an older one in the same place. */
export interface DiskLocation {
  readonly kind: 'on-disk';
  readonly segment: number;
  readonly unit: number;
  readonly units: number;
  /** The lower 32 bits of `Replica.receivedAt`, and the first 32 bits of `Replica.content`. */
  readonly receivedAt: number;
  readonly content: number;
}

/** The last response for a resource could not be stored. Threads may pass its requests on until this Unix second. */
export interface Passed {
  readonly kind: 'passed';
  readonly until: number;
}

export const directoryMemory = (maxBytes: number): SharedArrayBuffer =>
  new SharedArrayBuffer(WAYS * SLOT_BYTES * Math.ceil(Math.min(SLOTS_MAX, maxBytes / SLOT_BYTES) / WAYS));

/**
 * What the main thread knows about resources, in shared memory. It alone writes, and HTTP threads read without a message
 * or a lock. A note holds while its snapshot is current, so a purge ends it just as it ends a copy.
 */
export class SharedIndex {
  readonly #words: Uint32Array;
  readonly #changes: ChangeCounters;
  readonly #key = new Uint32Array(KEY_WORDS);
  #turn = 0;

  constructor(memory: SharedArrayBuffer, changes: ChangeCounters) {
    this.#words = new Uint32Array(memory);
    this.#changes = changes;
  }

  /** Adds or replaces the note for a resource. A response with too many surrogate keys gets none. */
  set(key16: Key16, note: DiskLocation | Passed, { counters, sum }: Snapshot): void {
    if (counters.length > SLOT_WORDS - AT.counters) return;
    const first = this.#firstSlotOf(key16);
    const slot = this.#ownSlot(first) ?? this.#slotToReplace(first);
    const values =
      note.kind === 'passed'
        ? [PASSED, note.until, 0, 0, 0]
        : [note.segment, note.unit, note.units, note.receivedAt, note.content];
    Atomics.add(this.#words, slot + AT.version, 1);
    for (const [at, word] of [...this.#key, ...values, sum, counters.length, ...counters].entries())
      Atomics.store(this.#words, slot + AT.key + at, word);
    Atomics.add(this.#words, slot + AT.version, 1);
  }

  /** Returns the note for a resource, if it is current. */
  get(key16: Key16): { readonly note: DiskLocation | Passed; readonly snapshot: Snapshot } | undefined {
    const slot = this.#ownSlot(this.#firstSlotOf(key16));
    if (slot === undefined) return undefined;
    const word = (at: number) => Atomics.load(this.#words, slot + at);
    const version = word(AT.version);
    const snapshot = this.#snapshotAt(slot);
    const segment = word(AT.note);
    const note: DiskLocation | Passed =
      segment === PASSED
        ? { kind: 'passed', until: word(AT.note + 1) }
        : {
            kind: 'on-disk',
            segment,
            unit: word(AT.note + 1),
            units: word(AT.note + 2),
            receivedAt: word(AT.note + 3),
            content: word(AT.note + 4),
          };
    const isWhole = version % 2 === 0 && this.#hasKey(slot) && word(AT.version) === version;
    return isWhole && this.#changes.isCurrent(snapshot) ? { note, snapshot } : undefined;
  }

  /** Also makes `key16` the key that `#hasKey` compares. */
  #firstSlotOf(key16: Key16): number {
    for (let at = 0; at < KEY_WORDS; at += 1)
      this.#key[at] = Number.parseInt(key16.slice(8 * at, 8 * at + 8), 16);
    return (this.#key[0]! % (this.#words.length / (WAYS * SLOT_WORDS))) * WAYS * SLOT_WORDS;
  }

  #ownSlot(first: number): number | undefined {
    for (let slot = first; slot < first + WAYS * SLOT_WORDS; slot += SLOT_WORDS)
      if (this.#hasKey(slot)) return slot;
    return undefined;
  }

  #hasKey(slot: number): boolean {
    for (let at = 0; at < KEY_WORDS; at += 1)
      if (Atomics.load(this.#words, slot + AT.key + at) !== this.#key[at]) return false;
    return true;
  }

  #slotToReplace(first: number): number {
    for (let slot = first; slot < first + WAYS * SLOT_WORDS; slot += SLOT_WORDS)
      if (this.#words[slot + AT.version] === 0 || !this.#changes.isCurrent(this.#snapshotAt(slot)))
        return slot;
    this.#turn = (this.#turn + 1) % WAYS;
    return first + this.#turn * SLOT_WORDS;
  }

  #snapshotAt(slot: number): Snapshot {
    const counters: number[] = [];
    for (let at = Atomics.load(this.#words, slot + AT.length) - 1; at >= 0; at -= 1)
      counters.push(Atomics.load(this.#words, slot + AT.counters + at));
    return { counters, sum: Atomics.load(this.#words, slot + AT.sum) };
  }
}
