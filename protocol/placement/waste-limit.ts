/** Chance that is always enough, because such copies lower the share even if it is somewhat overstated. */
const CHANCE_ENOUGH = 0.6;
/** Price of the chance that a copy of the mean size lacks, in hits, when half of the bytes are unused. */
const PRICE_AT_HALF = 2;
/** Rise of the unused share that doubles this price. */
const DOUBLING = 0.06;
/** Limit of the price, so that copies far below the mean size go on: they save much time for few bytes. */
const PRICE_MAX = 32;
/** How much faster copies are requested than all the files among which they were chosen. */
const CHOSEN = 2;
/** Time after which a copy counts half, s. */
const HALF_LIFE_S = 14 * 86_400;

/**
 * Steers the unused share of a PoP's copied bytes below a half. Trust cannot do that: it has a floor, and weighs a large
 * file like three ordinary ones.
 */
export class WasteLimit {
  #copies = 0;
  #bytes = 0;
  #usedBytes = 0;
  #at = 0;

  /** Adds copies and their bytes. Both are negative for a copy that failed. */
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

  /** Whether one more copy is likely enough for its size. For `pending`, see `UseForecast`. */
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
