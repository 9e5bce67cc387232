/** The words before the buckets. `version` is odd during a change. */
const HEADER = { version: 0, capacity: 1, words: 16 };
/** Rows in a bucket of a full table, on average. */
const ROWS_PER_BUCKET = 3;
/** Each row begins with its hash and the number of the next row, in its bucket or among the free ones. */
const [HASH, NEXT, OWN_WORDS] = [0, 1, 2];

const bucketsFor = (capacity: number): number => Math.ceil(capacity / ROWS_PER_BUCKET);

/**
 * A chained hash table of rows of 32-bit words, outside the JavaScript heap. One thread changes it, and any can read it.
 *
 * Rows are numbered from 1 and never move. New ones fill the gaps first, so the system provides memory only for as many
 * rows as the table has had at once.
 */
export class SharedRows {
  readonly memory: SharedArrayBuffer;
  readonly capacity: number;
  /** Number of rows, and the highest one ever used. Only the writer knows them. */
  count = 0;
  highest = 0;
  readonly #header: Uint32Array;
  readonly #buckets: Uint32Array;
  readonly #words: Uint32Array;
  readonly #width: number;
  #free = 0;

  /** Creates a table with a capacity, or reads that of another thread. */
  constructor(columns: number, from: number | SharedArrayBuffer) {
    this.#width = OWN_WORDS + columns;
    this.memory =
      typeof from === 'number'
        ? new SharedArrayBuffer(4 * (HEADER.words + bucketsFor(from) + (from + 1) * this.#width))
        : from;
    this.#header = new Uint32Array(this.memory, 0, HEADER.words);
    if (typeof from === 'number') this.#header[HEADER.capacity] = from;
    this.capacity = this.#header[HEADER.capacity]!;
    this.#buckets = new Uint32Array(this.memory, 4 * HEADER.words, bucketsFor(this.capacity));
    this.#words = new Uint32Array(this.memory, 4 * (HEADER.words + this.#buckets.length));
  }

  /** Returns the first row with a hash, or the one `after` another. 0 if there is none. */
  find(hash: number, after = 0): number {
    let row = after ? this.#next(after) : this.#buckets[this.#bucketOf(hash)]!;
    while (row !== 0 && this.hashOf(row) !== hash) row = this.#next(row);
    return row;
  }

  /** Returns the hashes from `from` to below `to`, whose buckets are adjacent. */
  hashesIn(from: number, to: number): number[] {
    const hashes: number[] = [];
    for (let bucket = this.#bucketOf(from), last = this.#bucketOf(to - 1); bucket <= last; bucket += 1)
      for (let row = this.#buckets[bucket]!; row !== 0; row = this.#next(row)) {
        const hash = this.hashOf(row);
        if (hash >= from && hash < to) hashes.push(hash);
      }
    return hashes;
  }

  hashOf(row: number): number {
    return this.#words[row * this.#width + HASH]!;
  }

  get(row: number, column: number): number {
    return this.#words[row * this.#width + OWN_WORDS + column]!;
  }

  set(row: number, column: number, word: number): void {
    this.#words[row * this.#width + OWN_WORDS + column] = word;
  }

  /** Adds a row to a table that is not full. The caller must set all its columns. */
  add(hash: number): number {
    const row = this.#free || ++this.highest;
    const bucket = this.#bucketOf(hash);
    this.#free &&= this.#next(row);
    this.#words[row * this.#width + HASH] = hash;
    this.#link(row, this.#buckets[bucket]!);
    this.#buckets[bucket] = row;
    this.count += 1;
    return row;
  }

  remove(row: number): void {
    const bucket = this.#bucketOf(this.hashOf(row));
    let before = this.#buckets[bucket]!;
    if (before === row) this.#buckets[bucket] = this.#next(row);
    else {
      while (this.#next(before) !== row) before = this.#next(before);
      this.#link(before, this.#next(row));
    }
    this.#link(row, this.#free);
    this.#free = row;
    this.count -= 1;
  }

  /** Call it before and after each change that other threads must not see in part (a sequence lock). */
  fence(): void {
    Atomics.add(this.#header, HEADER.version, 1);
  }

  /** Runs `read` in another thread than the writer's, and repeats it if the table has changed meanwhile. */
  consistently<T>(read: () => T): T {
    for (;;) {
      const version = Atomics.load(this.#header, HEADER.version);
      if (version % 2 === 1) continue;
      const result = read();
      // Unlike a load, an addition keeps the processor from moving the reads behind it.
      if (Atomics.add(this.#header, HEADER.version, 0) === version) return result;
    }
  }

  #bucketOf(hash: number): number {
    return Math.floor((hash / 2 ** 32) * this.#buckets.length);
  }

  #next(row: number): number {
    return this.#words[row * this.#width + NEXT]!;
  }

  #link(row: number, next: number): void {
    this.#words[row * this.#width + NEXT] = next;
  }
}
