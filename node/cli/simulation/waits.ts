/** How long clients have waited, ms. */
export interface Waiting {
  readonly mean: number;
  readonly p50: number;
  readonly p95: number;
  readonly p99: number;
}

/** Collects waits, ms. */
export class Waits {
  count = 0;
  #values = new Float32Array(1024);

  add(ms: number): void {
    if (this.count === this.#values.length) {
      const values = new Float32Array(2 * this.count);
      values.set(this.#values);
      this.#values = values;
    }
    this.#values[this.count++] = ms;
  }

  summary(): Waiting {
    const sorted = this.#values.subarray(0, this.count).sort();
    const quantile = (q: number) => Math.round(sorted[Math.floor(q * (sorted.length - 1))] ?? 0);
    const mean = sorted.reduce((sum, ms) => sum + ms, 0) / Math.max(1, this.count);
    return { mean: Math.round(mean * 10) / 10, p50: quantile(0.5), p95: quantile(0.95), p99: quantile(0.99) };
  }
}
