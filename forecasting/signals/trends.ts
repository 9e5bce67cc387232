import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import { isSlice, type Key16, type PopId, type RegionId } from '../../protocol/core/ids.ts';
import { isFamily } from '../../protocol/demand/publication.ts';
import type { Summary } from '../../protocol/demand/summary.ts';
import type { BurstDetector } from './bursts.ts';

/** A resource with rising demand in a region. */
export interface Trend {
  readonly key16: Key16;
  readonly region: RegionId;
  /** Demand time at which the rise was detected, ms. */
  readonly since: number;
  /** Requests per minute in the newest window. */
  readonly perMinute: number;
  /** Mean requests per minute before the rise. */
  readonly usualPerMinute: number;
  /** Requests per minute that were forecast for the newest window. */
  readonly expectedPerMinute: number;
}

export interface Trending {
  /** Trends with the greatest increase first. */
  readonly trends: readonly Trend[];
  /** Demand time until the usual rates are known well enough to detect a rise, ms. */
  readonly learningMs: number;
}

/** Number of windows without a request after which a trend ends. Summaries do not list such a resource. */
const SILENT_WINDOWS = 3;
/** Maximum number of trends; the oldest are dropped. */
const TRENDS_MAX = 1_000;

/** The forecast for the current window of a (resource, region), and its mean requests per minute. */
export interface TrendBase {
  expected(key16: Key16, region: RegionId): number;
  usualPerMinute(key16: Key16, region: RegionId): number;
}

interface Rise {
  readonly trend: Trend;
  /** The newest rate at each PoP, because several can serve one region. */
  readonly rates: Map<PopId, { readonly perMinute: number; readonly expiresAt: number }>;
}

const sumAt = (now: number, rates: Rise['rates']): number =>
  [...rates.values()].reduce((sum, { perMinute, expiresAt }) => sum + (now <= expiresAt ? perMinute : 0), 0);

/** Finds resources with rising demand by comparing each window with its forecast. */
export class SignalTrends {
  readonly #bursts: BurstDetector;
  readonly #base: TrendBase;
  readonly #rising = new BoundedMap<string, Rise>(TRENDS_MAX);

  constructor(bursts: BurstDetector, base: TrendBase) {
    this.#bursts = bursts;
    this.#base = base;
  }

  /** Adds a window. Returns the resources whose demand has begun to rise. */
  add({ pop, resources, from, to }: Pick<Summary, 'pop' | 'resources' | 'from' | 'to'>): Trend[] {
    const span = Math.max(1, to - from);
    const risen: Trend[] = [];
    for (const { key16, regions } of resources) {
      for (const { region, count } of regions) {
        const id = key16 + region;
        const expected = this.#base.expected(key16, region);
        const change = this.#bursts.step(id, to, count, expected, span);
        const known = this.#rising.get(id)?.trend;
        if (change === 'fall') this.#rising.delete(id);
        else if (change === 'rise' || known) {
          const rates: Rise['rates'] = this.#rising.get(id)?.rates ?? new Map();
          rates.set(pop, { perMinute: (count * 60_000) / span, expiresAt: to + SILENT_WINDOWS * span });
          const trend: Trend = {
            key16,
            region,
            since: known?.since ?? to,
            perMinute: sumAt(to, rates),
            usualPerMinute: known?.usualPerMinute ?? this.#base.usualPerMinute(key16, region),
            expectedPerMinute: (expected * 60_000) / span,
          };
          this.#rising.set(id, { trend, rates });
          if (change === 'rise') risen.push(trend);
        }
      }
    }
    return risen;
  }

  /** Returns the trends at the demand time `now`, without slices, which rise together with their file. */
  list(now: number, limit: number, region?: RegionId): Trending {
    const rise = (trend: Trend) => trend.perMinute - trend.usualPerMinute;
    const trends = [...this.#rising.values()]
      .map(({ trend, rates }) => ({ ...trend, perMinute: sumAt(now, rates) }))
      .filter(({ key16, perMinute }) => perMinute > 0 && !isSlice(key16) && !isFamily(key16))
      .filter((trend) => region === undefined || trend.region === region)
      .filter((trend) => this.#bursts.active(trend.key16 + trend.region))
      .sort((a, b) => rise(b) - rise(a) || (a.key16 < b.key16 ? -1 : 1))
      .slice(0, limit);
    return { trends, learningMs: Math.ceil(this.#bursts.warmUpLeftMs(now)) };
  }
}
