/** A counted key. Its true weight is between `count - error` and `count`. */
export interface Counted<V> {
  readonly key: string;
  count: number;
  error: number;
  /** Data of the caller. A new key gets new data. */
  data: V;
}

/**
 * Finds the most frequent keys in bounded space: Space-Saving (Metwally, Agrawal and El Abbadi, "Efficient computation
 * of frequent and top-k elements in data streams", ICDT 2005).
 *
 * With `capacity` m and total weight N, a count is never too low and at most N / m too high, and every key whose true
 * weight exceeds N / m is present. `add` takes O(log m).
 */
export class SpaceSaving<V> {
  readonly capacity: number;
  readonly #createData: () => V;
  readonly #heap: Counted<V>[] = [];
  readonly #position = new Map<string, number>();

  constructor(capacity: number, createData: () => V) {
    this.capacity = Math.max(1, Math.trunc(capacity));
    this.#createData = createData;
  }

  /**
   * Adds `weight` to the count of `key` and returns its entry. If all slots are taken, evicts the key with the lowest
   * count.
   */
  add(key: string, weight = 1): Counted<V> {
    const at = this.#position.get(key);
    if (at !== undefined) {
      const entry = this.#at(at);
      entry.count += weight;
      this.#sink(at);
      return entry;
    }
    if (this.#heap.length < this.capacity) {
      const entry = { key, count: weight, error: 0, data: this.#createData() };
      this.#heap.push(entry);
      this.#position.set(key, this.#heap.length - 1);
      this.#rise(this.#heap.length - 1);
      return entry;
    }
    const least = this.#at(0);
    this.#position.delete(least.key);
    const entry = { key, count: least.count + weight, error: least.count, data: this.#createData() };
    this.#heap[0] = entry;
    this.#position.set(key, 0);
    this.#sink(0);
    return entry;
  }

  /** All entries, highest count first, then by key. */
  entries(): Counted<V>[] {
    return [...this.#heap].sort((a, b) => b.count - a.count || (a.key < b.key ? -1 : a.key > b.key ? 1 : 0));
  }

  clear(): void {
    this.#heap.length = 0;
    this.#position.clear();
  }

  /** Entry at a position of the heap, whose root has the lowest count. */
  #at(position: number): Counted<V> {
    return this.#heap[position]!;
  }

  #swap(a: number, b: number): void {
    const first = this.#at(a);
    const second = this.#at(b);
    this.#heap[a] = second;
    this.#heap[b] = first;
    this.#position.set(second.key, a);
    this.#position.set(first.key, b);
  }

  #rise(from: number): void {
    let at = from;
    while (at > 0) {
      const parent = (at - 1) >> 1;
      if (this.#at(parent).count <= this.#at(at).count) return;
      this.#swap(at, parent);
      at = parent;
    }
  }

  #sink(from: number): void {
    let at = from;
    for (;;) {
      const left = 2 * at + 1;
      if (left >= this.#heap.length) return;
      const right = left + 1;
      const isRight = right < this.#heap.length && this.#at(right).count < this.#at(left).count;
      const least = isRight ? right : left;
      if (this.#at(at).count <= this.#at(least).count) return;
      this.#swap(at, least);
      at = least;
    }
  }
}
