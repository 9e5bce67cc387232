import type { Summary } from '../../protocol/demand/summary.ts';
import type { DemandHistory, Ring } from '../demand/history.ts';

/** For how long the rings have too few complete minutes for the models, ms. */
const YOUNG_MS = 180_000;
const HALF_LIFE_MS = 120_000;
/**
 * Shortest time from which a rate is derived, ms, unless a whole window is longer. The first window of a PoP may be an
 * instant with a few requests.
 */
const RATED_MS_MIN = 5_000;
/** Maximum number of series that are counted meanwhile. */
const SERIES_MAX = 65_536;
/** A first step of which less was observed is left out, because scaling would turn single requests into many. */
const OBSERVED_MIN = 1 / 4;

/** Repairs the series of a history that has only just begun. Times are demand time, ms. */
export class YoungDemand {
  /** Start of the first window; undefined before it, and -∞ if the history was restored. */
  #since: number | undefined;
  /** End of the newest window. */
  #until = 0;
  /** Requests by series. Each has a weight that doubles every `HALF_LIFE_MS`, so older ones need no update. */
  readonly #counts = new Map<string, number>();

  /** Call this if the history has requests from before the start of this process. */
  restored(): void {
    this.#since = Number.NEGATIVE_INFINITY;
    this.#counts.clear();
  }

  add({ from, to, resources }: Summary): void {
    // The time before the first request tells nothing about a series.
    if (resources.length > 0) this.#since ??= from;
    if (this.#since === undefined) return;
    this.#until = Math.max(this.#until, to);
    if (this.#until - this.#since > YOUNG_MS) {
      this.#counts.clear();
      return;
    }
    const weight = this.#weightedMs(from, to) / (to - from);
    for (const { key16, regions } of resources) {
      for (const { region, count } of regions) {
        const known = this.#counts.get(key16 + region);
        if (known !== undefined || this.#counts.size < SERIES_MAX)
          this.#counts.set(key16 + region, (known ?? 0) + weight * count);
      }
    }
  }

  /** Adds the recent rate of a series in the first minutes. Later, scales the steps that were observed only in part. */
  repaired(history: DemandHistory, windowMs: number): DemandHistory {
    const since = this.#since;
    if (since === undefined) return history;
    const count = this.#counts.get(history.id);
    if (count !== undefined) {
      const observedMs = Math.max(RATED_MS_MIN, windowMs, this.#weightedMs(since, this.#until));
      return { ...history, rate: count / observedMs };
    }
    const { minute, ten, hour } = history;
    if (hour.start >= since) return history;
    return { ...history, minute: scaled(minute, since), ten: scaled(ten, since), hour: scaled(hour, since) };
  }

  /** The integral of the weight over a time span. */
  #weightedMs(from: number, to: number): number {
    const weightAt = (at: number) => 2 ** ((at - (this.#since ?? at)) / HALF_LIFE_MS);
    return ((weightAt(to) - weightAt(from)) * HALF_LIFE_MS) / Math.LN2;
  }
}

function scaled(ring: Ring, since: number): Ring {
  const { start, stepMs, values } = ring;
  const observed = (start + stepMs - since) / stepMs;
  if (observed >= 1 || values.length === 0) return ring;
  if (observed < OBSERVED_MIN) return { start: start + stepMs, stepMs, values: values.slice(1) };
  return {
    start,
    stepMs,
    values: Array.from(values, (count, step) => (step === 0 ? count / observed : count)),
  };
}
