const HOUR_MS = 3_600_000;
/** Hourly samples for a whole day, so that the daily rotation of logs cancels out. */
const SAMPLES = 25;
/** Shorter observations would take one large download for a trend. */
const OBSERVED_MIN_MS = 3 * HOUR_MS;

/** Estimates how fast files that are not Presage's fill its file system. */
export class DiskTrend {
  readonly #samples: { readonly at: number; readonly roomBytes: number }[] = [];

  /** Records a measurement. Returns the growth of other files in bytes per ms; 0 without growth, or if unknown. */
  add(at: number, freeBytes: number, ownBytes: number): number {
    const sample = { at, roomBytes: freeBytes + ownBytes };
    const last = this.#samples.at(-1);
    if (!last || at - last.at >= HOUR_MS) this.#samples.push(sample);
    if (this.#samples.length > SAMPLES) this.#samples.shift();
    const [first = sample] = this.#samples;
    if (at - first.at < OBSERVED_MIN_MS) return 0;
    return Math.max(0, (first.roomBytes - sample.roomBytes) / (at - first.at));
  }
}
