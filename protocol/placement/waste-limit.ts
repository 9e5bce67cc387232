/** Chance of use that is always enough. Such replicas lower the unused share even if it is somewhat overstated. */
const CHANCE_ENOUGH = 0.6;
/** Penalty, in hits, per unit of chance below `CHANCE_ENOUGH`, at the mean size and with half of the bytes unused. */
const PRICE_AT_HALF = 2;
/** Rise of the unused share that doubles this price. */
const DOUBLING = 0.06;
/** Limit of the price, so that proactive replicas far below the mean size go on: they save much time for few bytes. */
const PRICE_MAX = 32;
/** How much faster proactive replicas are requested than all the files among which they were chosen. */
const CHOSEN = 2;
/** Half-life of the totals, s. */
const HALF_LIFE_S = 14 * 86_400;

/**
 * Steers the unused share of a PoP's replicated bytes below a half. Trust cannot do that: it has a floor, and weighs a
 * large file like three ordinary ones.
 */
export class WasteLimit {
  #copies = 0;
  #bytes = 0;
  #usedBytes = 0;
  #at = 0;

  /** Adds proactive replicas and their bytes. Both are negative for a replication that failed. */
  copied(copies: number, bytes: number): void {
    this.#copies = Math.max(0, this.#copies + copies);
    this.#bytes = Math.max(0, this.#bytes + bytes);
  }

  used(bytes: number): void {
    this.#usedBytes = Math.min(this.#bytes, this.#usedBytes + bytes);
  }

  /** Lets the time up to `now` pass, s. */
  fade(now: number): void {
    if (now <= this.#at) return;
    const decay = this.#at > 0 ? 2 ** ((this.#at - now) / HALF_LIFE_S) : 1;
    this.#copies *= decay;
    this.#bytes *= decay;
    this.#usedBytes *= decay;
    this.#at = now;
  }

  /** Whether one more proactive replica is likely enough for its size. For `pending`, see `UseForecast`. */
  admits(size: number, chance: number, pending: number): boolean {
    if (size === 0 || chance >= CHANCE_ENOUGH) return true;
    const bytes = this.#bytes + size;
    const unused = (this.#bytes - this.#usedBytes) * (1 - pending) ** CHOSEN;
    const share = (unused + size * (1 - chance)) / bytes;
    const price = Math.min(PRICE_MAX, PRICE_AT_HALF * 2 ** ((share - 1 / 2) / DOUBLING));
    const meanSize = bytes / (this.#copies + 1);
    return chance >= price * (CHANCE_ENOUGH - chance) * (size / meanSize);
  }
}
