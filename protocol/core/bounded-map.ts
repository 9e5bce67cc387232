/**
 * A map of at most `max` entries that evicts the oldest ones. A large map evicts a 64th of its entries at a time. One
 * by one, each eviction would take 29 µs at 100,000 entries, because V8 skips all deleted entries to find the oldest.
 */
export class BoundedMap<K, V> {
  readonly #entries = new Map<K, V>();
  readonly #max: number;
  #newest: K | undefined;

  constructor(max: number) {
    this.#max = max;
  }

  get size(): number {
    return this.#entries.size;
  }

  get(key: K): V | undefined {
    return this.#entries.get(key);
  }

  has(key: K): boolean {
    return this.#entries.has(key);
  }

  /** Sets an entry and makes it the newest. Returns the evicted entries. */
  set(key: K, value: V): readonly (readonly [K, V])[] {
    // A deleted entry stays in V8's table, where it slows down each look-up of the same key.
    if (key !== this.#newest) this.#entries.delete(key);
    this.#newest = key;
    this.#entries.set(key, value);
    if (this.#entries.size <= this.#max) return NONE;
    const kept = this.#max - (this.#max >> 6);
    const dropped: [K, V][] = [];
    for (const entry of this.#entries) {
      if (this.#entries.size <= kept) break;
      this.#entries.delete(entry[0]);
      dropped.push(entry);
    }
    return dropped;
  }

  /** Like the method of `Map`. A known key keeps its age. */
  getOrInsertComputed(key: K, create: () => V): V {
    let value = this.#entries.get(key);
    if (value === undefined) {
      value = create();
      this.set(key, value);
    }
    return value;
  }

  delete(key: K): boolean {
    return this.#entries.delete(key);
  }

  clear(): void {
    this.#entries.clear();
  }

  keys(): IterableIterator<K> {
    return this.#entries.keys();
  }

  values(): IterableIterator<V> {
    return this.#entries.values();
  }

  /** Oldest entries first. */
  [Symbol.iterator](): IterableIterator<[K, V]> {
    return this.#entries[Symbol.iterator]();
  }
}

const NONE: readonly never[] = [];
