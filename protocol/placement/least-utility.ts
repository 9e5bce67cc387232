import type { Random } from '../core/ports/random.ts';

/** Number of items compared per eviction. A larger sample gains almost nothing. */
const SAMPLE = 64;
/** Number of new items that one sample may reject for their lower utility. */
const REFUSALS_PER_SAMPLE = 8;

/**
 * The item with the least utility in a random sample. Utility changes all the time, so keeping all items in order would
 * cost more than it gains.
 */
export function leastUtility<Item>(
  items: readonly Item[],
  random: Random,
  utilityOf: (item: Item) => number,
  sample = SAMPLE,
): Item | undefined {
  let least: Item | undefined;
  let utility = Number.POSITIVE_INFINITY;
  for (let n = Math.min(sample, items.length); n > 0; n -= 1) {
    const item = items[Math.floor(random.float() * items.length)];
    const its = item === undefined ? utility : utilityOf(item);
    if (its < utility || least === undefined) [least, utility] = [item, its];
  }
  return least;
}

/** A map from which the value with the least utility can be drawn. */
export class EvictableMap<Key, Value> {
  readonly #slots = new Map<Key, Slot<Value>>();
  /** In no particular order, for random samples. */
  readonly #list: Slot<Value>[] = [];
  /** The least utility in the last sample that has refused a newcomer, and how many more it may refuse. */
  #bar = { utility: 0, refusals: 0 };

  get size(): number {
    return this.#list.length;
  }

  get(key: Key): Value | undefined {
    return this.#slots.get(key)?.value;
  }

  set(key: Key, value: Value): void {
    this.delete(key);
    const slot = { value, index: this.#list.length };
    this.#slots.set(key, slot);
    this.#list.push(slot);
  }

  /** Returns the deleted value. */
  delete(key: Key): Value | undefined {
    const slot = this.#slots.get(key);
    if (!slot) return undefined;
    this.#slots.delete(key);
    const last = this.#list.pop();
    if (last && last !== slot) {
      last.index = slot.index;
      this.#list[slot.index] = last;
    }
    return slot.value;
  }

  /** Returns the value to evict for a new one of this utility, unless its own utility is higher. */
  displacedBy(
    utility: number,
    random: Random,
    utilityOf: (value: Value) => number,
    sample: number,
  ): Value | undefined {
    if (utility < this.#bar.utility && this.#bar.refusals-- > 0) return undefined;
    const least = leastUtility(this.#list, random, ({ value }) => utilityOf(value), sample)?.value;
    if (least === undefined || utility === Number.POSITIVE_INFINITY) return least;
    const its = utilityOf(least);
    if (its <= utility) return least;
    this.#bar = { utility: its, refusals: REFUSALS_PER_SAMPLE };
    return undefined;
  }
}

interface Slot<Value> {
  readonly value: Value;
  index: number;
}
