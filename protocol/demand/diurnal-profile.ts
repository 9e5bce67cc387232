import type { RegionId } from '../core/ids.ts';
import type { Counts } from './rings.ts';

const HOURS = 24;
const HOUR_MS = 3_600_000;
const DAY_MS = HOURS * HOUR_MS;
/** Factor by which counts fade per day, so that the profile follows daylight saving time and new habits. */
const DAY_KEPT = 0.95;
/** Below this number of requests, a region's profile is shrunk toward the mean of all regions. */
const SHRINKAGE = 500;
/** Maximum factor between a region's share at an hour and its mean share. */
const FACTOR_MAX = 8;
/** Maximum number of regions; a charter has fewer. */
const REGIONS_MAX = 1_024;

/** Requests by hour of the day, UTC. */
class HourCounts {
  readonly #hours = new Float64Array(HOURS);
  total = 0;

  at(hour: number): number {
    return this.#hours[hour]!;
  }

  add(hour: number, count: number): void {
    this.#hours[hour] = this.at(hour) + count;
    this.total += count;
  }

  scale(factor: number): void {
    for (const [hour, count] of this.#hours.entries()) this.#hours[hour] = count * factor;
    this.total *= factor;
  }
}

/**
 * At which hours of the day each region sends requests. It is learned, so time zones and habits need no table. With it,
 * the total demand of a resource is split between regions by Bayes' theorem: the mean share of a region, times its
 * factor for the hour, divided by the mean factor of all regions.
 */
export class DiurnalProfile {
  readonly #regions = new Map<RegionId, HourCounts>();
  readonly #all = new HourCounts();
  #day = Number.NEGATIVE_INFINITY;
  /** Cached factors by region and hour, until the next request. */
  #factors = new Map<RegionId, readonly number[]>();

  /** Adds `count` requests of a region in the hour that contains `at`, demand time in ms. */
  add(region: RegionId, at: number, count: number): void {
    let own = this.#regions.get(region);
    if (own === undefined) {
      if (this.#regions.size >= REGIONS_MAX) return;
      own = new HourCounts();
      this.#regions.set(region, own);
    }
    this.#fade(at);
    if (this.#factors.size > 0) this.#factors = new Map();
    own.add(hourOf(at), count);
    this.#all.add(hourOf(at), count);
  }

  /** Adds the hourly counts of a region that were read from its ring. */
  replay(region: RegionId, { start, stepMs, values }: Counts): void {
    values.forEach((count, i) => {
      if (count > 0) this.add(region, start + i * stepMs, count);
    });
  }

  /**
   * Returns how the share of `region` in the requests of all `parts` varies over the day: a function from the hour to
   * the ratio of the share at that hour to the mean share.
   */
  ratios(
    parts: readonly { readonly region: RegionId; readonly total: number }[],
    region: RegionId,
  ): (hour: number) => number {
    const own = this.#factorsOf(region);
    const all = parts.map((part) => ({ total: part.total, factors: this.#factorsOf(part.region) }));
    const total = all.reduce((sum, part) => sum + part.total, 0);
    const ratioAt = (hour: number) => {
      let weighted = 0;
      for (const part of all) weighted += part.total * part.factors[hour]!;
      return weighted > 0 ? (own[hour]! * total) / weighted : 1;
    };
    // Most series are short or sparse, and ask for few hours.
    const known: number[] = [];
    return (hour) => (known[hour] ??= ratioAt(hour));
  }

  #factorsOf(region: RegionId): readonly number[] {
    const known = this.#factors.get(region);
    if (known) return known;
    const factors = Array.from({ length: HOURS }, (_, hour) => this.#factor(region, hour));
    if (this.#regions.has(region)) this.#factors.set(region, factors);
    return factors;
  }

  #factor(region: RegionId, hour: number): number {
    const own = this.#regions.get(region);
    const all = this.#all.at(hour) / this.#all.total;
    if (own === undefined || !(all > 0)) return 1;
    const share = (own.at(hour) + SHRINKAGE * all) / (own.total + SHRINKAGE);
    return Math.max(1 / FACTOR_MAX, Math.min(FACTOR_MAX, share / all));
  }

  #fade(at: number): void {
    const day = Math.floor(at / DAY_MS);
    if (day <= this.#day) return;
    if (this.#day > Number.NEGATIVE_INFINITY) {
      for (const counts of [...this.#regions.values(), this.#all]) counts.scale(DAY_KEPT);
    }
    this.#day = day;
  }
}

/** Hour of the day (UTC) that contains `at`, 0 … 23. */
export const hourOf = (at: number): number => Math.floor((at - DAY_MS * Math.floor(at / DAY_MS)) / HOUR_MS);
