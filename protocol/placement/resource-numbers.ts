import { BoundedMap } from '../core/bounded-map.ts';

/** Numbers resources from 0, so that their state fits into arrays. Reuses the numbers of the least recently used. */
export class ResourceNumbers<Key> {
  readonly #numbers: BoundedMap<Key, number>;
  readonly #keys: (Key | undefined)[] = [];
  readonly #free: number[] = [];
  readonly #forget: (number: number, key: Key) => void;

  /** `forget` is called before a number is given to another resource. Numbers stay below `capacity`. */
  constructor(capacity: number, forget: (number: number, key: Key) => void) {
    this.#numbers = new BoundedMap(capacity - 1);
    this.#forget = forget;
  }

  find(key: Key): number | undefined {
    return this.#numbers.get(key);
  }

  keyOf(number: number): Key | undefined {
    return this.#keys[number];
  }

  /** Iterates over all resources, least recently used first. */
  [Symbol.iterator](): IterableIterator<[Key, number]> {
    return this.#numbers[Symbol.iterator]();
  }

  /** Marks a resource as used and returns its number, assigning one if necessary. */
  use(key: Key): number {
    const number = this.#numbers.get(key) ?? this.#free.pop() ?? this.#keys.length;
    this.#keys[number] = key;
    for (const [forgotten, unused] of this.#numbers.set(key, number)) {
      this.#keys[unused] = undefined;
      this.#free.push(unused);
      this.#forget(unused, forgotten);
    }
    return number;
  }
}
