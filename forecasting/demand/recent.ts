import type { Key16, RegionId } from '../../protocol/core/ids.ts';
import type { Summary } from '../../protocol/demand/summary.ts';

/** Number of recent windows. Forecasts are scored two windows later, or more if decisions are late. */
const WINDOWS_KEPT = 6;
/** Maximum number of counts by resource, region and window, some 50 bytes each. Enough for 20,000 resources. */
const CELLS_MAX = 262_144;
/** Maximum number of distinct windows. PoPs with different clocks have different windows. */
const SPANS_MAX = 2_048;

interface Span {
  readonly from: number;
  readonly to: number;
  cells: number;
  readonly counts: Map<RegionId, Map<Key16, number>>;
}

/**
 * The recent requests of all PoPs by window, to compare forecasts with. If clocks differ, windows overlap; each count
 * is then spread evenly over its window.
 */
export class RecentDemand {
  /** Windows by start and end, so that those of PoPs with equal clocks are one. */
  readonly #spans = new Map<string, Span>();
  #cells = 0;
  /** The time span of the cached sums. */
  #summed = { from: Number.NaN, to: Number.NaN };
  /** Requests within `#summed`, thousandths. */
  #sums = new Map<RegionId, Map<Key16, number>>();

  /** Number of counts. */
  get size(): number {
    return this.#cells;
  }

  /** Adds a window that is newer than the last one of its PoP. `share` of its requests count, 0 … 1. */
  add({ from, to, resources }: Summary, share = 1): void {
    if (!(to > from)) return;
    this.#summed = { from: Number.NaN, to: Number.NaN };
    const name = `${from} ${to}`;
    const span = this.#spans.getOrInsertComputed(name, () => {
      if (this.#spans.size >= SPANS_MAX) this.#dropOldest();
      return { from, to, cells: 0, counts: new Map() };
    });
    for (const { key16, regions } of resources) {
      for (const { region, count } of regions) {
        const counts = span.counts.getOrInsertComputed(region, () => new Map());
        const known = counts.get(key16);
        counts.set(key16, (known ?? 0) + count * share);
        if (known !== undefined) continue;
        span.cells += 1;
        this.#cells += 1;
      }
    }
    while (this.#cells > CELLS_MAX && this.#spans.size > 1) this.#dropOldest();
  }

  /** Deletes windows that ended more than `WINDOWS_KEPT` windows before `now`, demand time in ms. */
  forget(now: number, windowMs: number): void {
    for (const [name, span] of this.#spans) {
      const length = Math.max(windowMs, span.to - span.from);
      if (span.to <= now - WINDOWS_KEPT * length) this.#drop(name, span);
    }
  }

  /** Requests of all PoPs from demand time `from`, ms, for `lengthMs`; thousandths. */
  observed(key16: Key16, region: RegionId, from: number, lengthMs: number): number {
    const to = from + lengthMs;
    if (this.#summed.from !== from || this.#summed.to !== to) this.#sum(from, to);
    return Math.round(this.#sums.get(region)?.get(key16) ?? 0);
  }

  /** Sums up the requests for all keys, because callers need one after another. */
  #sum(from: number, to: number): void {
    this.#summed = { from, to };
    this.#sums = new Map();
    for (const span of this.#spans.values()) {
      const overlap = Math.min(to, span.to) - Math.max(from, span.from);
      if (overlap <= 0) continue;
      const share = (1000 * overlap) / (span.to - span.from);
      for (const [region, counts] of span.counts) {
        const sums = this.#sums.getOrInsertComputed(region, () => new Map());
        for (const [key16, count] of counts) sums.set(key16, (sums.get(key16) ?? 0) + count * share);
      }
    }
  }

  #dropOldest(): void {
    let oldest: [string, Span] | undefined;
    for (const one of this.#spans) if (oldest === undefined || one[1].to < oldest[1].to) oldest = one;
    if (oldest !== undefined) this.#drop(...oldest);
  }

  #drop(name: string, span: Span): void {
    this.#spans.delete(name);
    this.#cells -= span.cells;
    this.#summed = { from: Number.NaN, to: Number.NaN };
  }
}
