import { type Key16, wordAt } from '../core/ids.ts';

/** The words of a row: four of its key, the next row in its bucket, and its neighbors in the order of use. */
const [NEXT, OLDER, NEWER, WORDS] = [4, 5, 6, 7];
/** Maximum rows in a bucket. Only keys that a peer has chosen to collide get there, and then displace each other. */
const BUCKET_ROWS_MAX = 256;
/** Number of resources that are saved for a restart, and searched for warming. Both take time for each one. */
const RECENT_MAX = 131_072;

/**
 * Numbers resources from 0, so that their state fits into arrays. Reuses the numbers of the least recently used. It is a
 * hash table outside the heap, because there may be millions. Row 0 ends all lists, so a row is its number plus 1.
 */
export class ResourceNumbers {
  readonly capacity: number;
  size = 0;
  readonly #buckets: Uint32Array;
  readonly #words: Int32Array;
  readonly #key = Buffer.alloc(16);
  readonly #forget: (number: number) => void;

  /** `forget` is called before a number is given to another resource. Numbers stay below `capacity`. */
  constructor(capacity: number, forget: (number: number) => void) {
    this.capacity = capacity;
    this.#buckets = new Uint32Array(capacity);
    this.#words = new Int32Array(WORDS * (capacity + 1));
    this.#forget = forget;
  }

  find(key: Key16): number | undefined {
    const tag = wordAt(key, 0);
    for (let row = this.#buckets[this.#bucketOf(tag)]!; row !== 0; row = this.#get(row, NEXT)) {
      if (this.#get(row, 0) !== tag || this.#get(row, 3) !== wordAt(key, 24)) continue;
      if (this.#get(row, 1) === wordAt(key, 8) && this.#get(row, 2) === wordAt(key, 16)) return row - 1;
    }
    return undefined;
  }

  /** Returns the newest resource whose key has a tag; see `tagOf`. */
  withTag(tag: number): number | undefined {
    let row = this.#buckets[this.#bucketOf(tag)]!;
    while (row !== 0 && this.#get(row, 0) !== (tag | 0)) row = this.#get(row, NEXT);
    return row === 0 ? undefined : row - 1;
  }

  keyOf(number: number): Key16 | undefined {
    if (number >= this.size) return undefined;
    for (let word = 0; word < NEXT; word += 1) this.#key.writeInt32BE(this.#get(number + 1, word), 4 * word);
    return this.#key.toString('hex') as Key16;
  }

  /** Returns the resources that were used most recently, the latest last. */
  recent(): Uint32Array {
    const numbers = new Uint32Array(Math.min(RECENT_MAX, this.size));
    for (let at = numbers.length - 1, row = 0; at >= 0; at -= 1) {
      row = this.#get(row, OLDER);
      numbers[at] = row - 1;
    }
    return numbers;
  }

  /** Marks a resource as used and returns its number, assigning one if necessary. */
  use(key: Key16): number {
    const known = this.find(key);
    const row = known === undefined ? this.#add(key) : this.#unlink(known + 1);
    this.#link(this.#get(0, OLDER), row);
    this.#link(row, 0);
    return row - 1;
  }

  #add(key: Key16): number {
    const bucket = this.#bucketOf(wordAt(key, 0));
    let victim = this.#buckets[bucket]!;
    for (let rows = 1; rows < BUCKET_ROWS_MAX && victim !== 0; rows += 1) victim = this.#get(victim, NEXT);
    if (this.size === this.capacity) victim ||= this.#get(0, NEWER);
    const row = victim === 0 ? ++this.size : this.#remove(victim);
    for (let word = 0; word < NEXT; word += 1) this.#words[WORDS * row + word] = wordAt(key, 8 * word);
    this.#words[WORDS * row + NEXT] = this.#buckets[bucket]!;
    this.#buckets[bucket] = row;
    return row;
  }

  #remove(row: number): number {
    this.#forget(row - 1);
    const bucket = this.#bucketOf(this.#get(row, 0));
    let before = this.#buckets[bucket]!;
    if (before === row) this.#buckets[bucket] = this.#get(row, NEXT);
    else {
      while (this.#get(before, NEXT) !== row) before = this.#get(before, NEXT);
      this.#words[WORDS * before + NEXT] = this.#get(row, NEXT);
    }
    return this.#unlink(row);
  }

  #unlink(row: number): number {
    this.#link(this.#get(row, OLDER), this.#get(row, NEWER));
    return row;
  }

  #link(older: number, newer: number): void {
    this.#words[WORDS * older + NEWER] = newer;
    this.#words[WORDS * newer + OLDER] = older;
  }

  #get(row: number, word: number): number {
    return this.#words[WORDS * row + word]!;
  }

  #bucketOf(tag: number): number {
    return (tag & 0x7fffffff) % this.capacity;
  }
}
