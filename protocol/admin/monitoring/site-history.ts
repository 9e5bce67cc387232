import { SITES_MAX } from '../../cluster/charter/features.ts';
import { BoundedMap } from '../../core/bounded-map.ts';
import { type ResponseTally, sumOf, TALLIED, tallyOf } from './response-counts.ts';

/** Resolutions, finest first: 15 minutes, 2 hours and 24 hours. `offset` is the place of its first step in a record. */
const FINEST = { stepMs: 10_000, length: 90, offset: 0 };
const DAY = { stepMs: 600_000, length: 144, offset: 210 };
const RINGS = [FINEST, { stepMs: 60_000, length: 120, offset: 90 }, DAY];
type Ring = typeof DAY;

export const STEPS_MAX = DAY.length;
export const SPAN_MAX_MS = DAY.stepMs * DAY.length;
const SLOTS = DAY.offset + DAY.length;
const WIDTH = TALLIED.length;
/** Name of the sum of all sites. No site has it. */
const ALL = '*';
/** Number of the finest steps over which `rates` averages. */
const RECENT_STEPS = 3;
const HOUR_MS = 3_600_000;

/** Returns the finest resolution that covers a span. */
export function stepsFor(spanMs: number): { readonly stepMs: number; readonly length: number } {
  const { stepMs, length } = ringFor(spanMs);
  return { stepMs, length: Math.min(length, Math.ceil(spanMs / stepMs) + 1) };
}

const ringFor = (spanMs: number): Ring =>
  RINGS.find(({ stepMs, length }) => stepMs * length >= spanMs) ?? DAY;
const slotOf = ({ offset, length }: Ring, step: number): number => offset + (step % length);

/** One step of one resolution, as it is saved. */
export interface SiteStep {
  readonly stepMs: number;
  readonly step: number;
  readonly recordedMs: number;
  /** The sums of the sites that had a request, in the order of `TALLIED`. */
  readonly sites: [site: string, sums: number[]][];
}

/** The responses of each site at this PoP in the last 24 hours, in 27 KB per site. Times are Unix ms. */
export class SiteHistory {
  readonly #sites = new BoundedMap<string, Float32Array>(2 * SITES_MAX);
  /** For each slot: the number of the step that it holds, and the recorded part of that step, ms. */
  readonly #steps = new Float64Array(SLOTS);
  readonly #recordedMs = new Float64Array(SLOTS);
  /** The slots that `takeChanged` has not returned yet. */
  readonly #changed = new Map<number, Ring>();

  /** Records what the sites have gained in a period. */
  add(from: number, to: number, gained: ReadonlyMap<string, ResponseTally>): void {
    const rows = [...gained, [ALL, sumOf([...gained.values()])] as const].map(
      ([site, tally]) => [this.#recordOf(site), TALLIED.map((name) => tally[name])] as const,
    );
    for (const ring of RINGS) {
      for (let at = Math.max(from, to - ring.stepMs * ring.length); at < to;) {
        const step = Math.floor(at / ring.stepMs);
        const end = Math.min(to, (step + 1) * ring.stepMs);
        const slot = this.#open(ring, step);
        this.#recordedMs[slot] = (this.#recordedMs[slot] ?? 0) + end - at;
        this.#changed.set(slot, ring);
        const share = (end - at) / (to - from);
        for (const [record, values] of rows)
          for (const [index, value] of values.entries())
            record[slot * WIDTH + index] = (record[slot * WIDTH + index] ?? 0) + share * value;
        at = end;
      }
    }
  }

  /** Returns the steps to save, whose keys repeat over time. */
  takeChanged(): [string, SiteStep][] {
    const changed = [...this.#changed];
    this.#changed.clear();
    return changed.map(([slot, { stepMs }]) => {
      const sites: SiteStep['sites'] = [...this.#sites]
        .filter(([, record]) => record[slot * WIDTH])
        .map(([site, record]) => [site, [...record.subarray(slot * WIDTH, (slot + 1) * WIDTH)]]);
      return [
        String(slot),
        { stepMs, step: this.#steps[slot] ?? 0, recordedMs: this.#recordedMs[slot] ?? 0, sites },
      ];
    });
  }

  /** Adds a step of an earlier run to what this one has recorded. */
  restore({ stepMs, step, recordedMs, sites }: SiteStep): void {
    const ring = RINGS.find((one) => one.stepMs === stepMs);
    if (!ring || (this.#steps[slotOf(ring, step)] ?? 0) > step) return;
    const slot = this.#open(ring, step);
    this.#recordedMs[slot] = (this.#recordedMs[slot] ?? 0) + recordedMs;
    for (const [site, sums] of sites) {
      const values = this.#recordOf(site).subarray(slot * WIDTH, (slot + 1) * WIDTH);
      values.set(values.map((value, index) => value + (sums[index] ?? 0)));
    }
  }

  /** Returns the rates per second of a site, or of all, in each step up to `now`; null where nothing was recorded. */
  read(site: string | undefined, spanMs: number, now: number): (ResponseTally | null)[] {
    const ring = ringFor(spanMs);
    return this.#slots(ring, stepsFor(spanMs).length, now).map((slot) =>
      slot === undefined ? null : this.#mean(site ?? ALL, [slot]),
    );
  }

  /** Returns a function that gives the rates per second of a site in the last half minute. */
  rates(now: number): (site: string) => ResponseTally {
    const slots = this.#slots(FINEST, RECENT_STEPS, now).flatMap((slot) => slot ?? []);
    return (site) => this.#mean(site, slots);
  }

  /** Returns a function that gives the sums of a site, or of all, in a span up to now. */
  sums(spanMs: number, now: number): (site: string | undefined) => ResponseTally {
    const slots = this.#slots(ringFor(spanMs), stepsFor(spanMs).length, now).flatMap((slot) => slot ?? []);
    return (site) => this.#sum(site ?? ALL, slots, 1);
  }

  lastHour(site: string | undefined, now: number): ResponseTally {
    return this.sums(HOUR_MS, now)(site);
  }

  #mean(site: string, slots: readonly number[]): ResponseTally {
    const seconds = slots.reduce((sum, slot) => sum + (this.#recordedMs[slot] ?? 0), 0) / 1000;
    return this.#sum(site, slots, seconds);
  }

  #sum(site: string, slots: readonly number[], divisor: number): ResponseTally {
    const record = this.#sites.get(site);
    const sumAt = (index: number) =>
      slots.reduce((sum, slot) => sum + (record?.[slot * WIDTH + index] ?? 0), 0);
    return tallyOf((_, index) => (divisor > 0 ? sumAt(index) / divisor : 0));
  }

  #slots(ring: Ring, length: number, now: number): (number | undefined)[] {
    const first = Math.floor(now / ring.stepMs) - length + 1;
    return Array.from({ length }, (_, index) => {
      const slot = slotOf(ring, first + index);
      return this.#steps[slot] === first + index && this.#recordedMs[slot] ? slot : undefined;
    });
  }

  #open(ring: Ring, step: number): number {
    const slot = slotOf(ring, step);
    if (this.#steps[slot] === step) return slot;
    this.#steps[slot] = step;
    this.#recordedMs[slot] = 0;
    for (const record of this.#sites.values()) record.fill(0, slot * WIDTH, (slot + 1) * WIDTH);
    return slot;
  }

  #recordOf(site: string): Float32Array {
    const record = this.#sites.get(site) ?? new Float32Array(SLOTS * WIDTH);
    this.#sites.set(site, record);
    return record;
  }
}
