import type { Random } from '../ports/random.ts';

/** Number of items compared per eviction. A larger sample gains almost nothing. */
const SAMPLE = 64;

/**
 * The item with the least worth in a random sample. Worth changes all the time, so keeping all items in order would
 * cost more than it gains.
 */
export function leastWorth<Item>(
  items: readonly Item[],
  random: Random,
  worthOf: (item: Item) => number,
): Item | undefined {
  let least: Item | undefined;
  let worth = Number.POSITIVE_INFINITY;
  for (let n = Math.min(SAMPLE, items.length); n > 0; n -= 1) {
    const item = items[Math.floor(random.float() * items.length)];
    const its = item === undefined ? worth : worthOf(item);
    if (its < worth || least === undefined) [least, worth] = [item, its];
  }
  return least;
}
