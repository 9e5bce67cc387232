import type { KeyHash } from './format.ts';

/** Never 0, which marks an empty slot. */
const numberOf = ({ tag, mark }: KeyHash): number => mark * 2 ** 32 + tag + 1;

/** A set of keys outside the JavaScript heap, with linear probing. A log may have millions of deletions. */
export class KeyHashSet {
  #slots = new Float64Array(64);
  #size = 0;

  has(hash: KeyHash): boolean {
    return this.#size > 0 && this.#slots[this.#slotOf(numberOf(hash))] !== 0;
  }

  add(hash: KeyHash): void {
    if (this.has(hash)) return;
    this.#put(numberOf(hash));
    this.#size += 1;
    if (this.#size < 0.75 * this.#slots.length) return;
    const numbers = this.#slots;
    this.#slots = new Float64Array(2 * numbers.length);
    for (const number of numbers) if (number !== 0) this.#put(number);
  }

  #put(number: number): void {
    this.#slots[this.#slotOf(number)] = number;
  }

  #slotOf(number: number): number {
    const mask = this.#slots.length - 1;
    let slot = number & mask;
    while (this.#slots[slot] !== 0 && this.#slots[slot] !== number) slot = (slot + 1) & mask;
    return slot;
  }
}
