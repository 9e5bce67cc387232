/** Mean age of the requests that count, s. */
const MEMORY_S = 86_400;
/** Shortest time between two decays, which visit all PoPs, s. */
const STEP_S = 600;
/** Requests below which the size of a PoP is unknown, because it is new or stands by. */
const REQUESTS_MIN = 100;
/** Limits of a relative size. Clients may move to a small PoP at any time, and a faulty PoP may report any number. */
const SIZE_MIN = 1 / 8;
const SIZE_MAX = 8;

/** How busy each numbered PoP has been in the last day. */
export class PopSizes {
  readonly #requests = new Map<number, number>();
  #total = 0;
  #decayedAt = 0;

  add(pop: number, requests: number, now: number): void {
    if (Math.abs(now - this.#decayedAt) >= STEP_S) {
      const decay = Math.exp(Math.min(0, this.#decayedAt - now) / MEMORY_S);
      for (const [other, count] of this.#requests) this.#requests.set(other, count * decay);
      this.#total *= decay;
      this.#decayedAt = now;
    }
    this.#requests.set(pop, (this.#requests.get(pop) ?? 0) + requests);
    this.#total += requests;
  }

  /** Returns the requests of a PoP divided by the mean of the `others`, or 1 if that is unknown. */
  relativeSize(pop: number, others: number): number {
    const own = this.#requests.get(pop) ?? 0;
    if (own < REQUESTS_MIN) return 1;
    const mean = Math.max(1, this.#total - own) / others;
    return Math.min(SIZE_MAX, Math.max(SIZE_MIN, own / mean));
  }
}
