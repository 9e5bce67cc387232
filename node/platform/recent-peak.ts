const MINUTE_MS = 60_000;

/** The highest value of the current and the previous minute. Times are ms of one clock. */
export class RecentPeak {
  #minute = 0;
  #current = 0;
  #previous = 0;

  add(value: number, now: number): void {
    this.#advance(now);
    if (value > this.#current) this.#current = value;
  }

  value(now: number): number {
    this.#advance(now);
    return Math.max(this.#current, this.#previous);
  }

  #advance(now: number): void {
    const minute = Math.floor(now / MINUTE_MS);
    if (minute === this.#minute) return;
    this.#previous = minute === this.#minute + 1 ? this.#current : 0;
    this.#current = 0;
    this.#minute = minute;
  }
}
