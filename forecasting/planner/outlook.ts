import { EXPECTED_MIN, type VectorRegion } from '../../protocol/consensus/decision/demand-vector.ts';
import type { Key16, RegionId } from '../../protocol/core/ids.ts';
import { History, type RegionDemand, type ResourceDemand, recentAt } from '../../protocol/demand/history.ts';
import { isFamily } from '../../protocol/demand/publication.ts';
import type { Summary } from '../../protocol/demand/summary.ts';
import { ShortSeries } from '../cold-start/class-profiles.ts';
import { RegionShares } from '../cold-start/region-shares.ts';
import { YoungDemand } from '../cold-start/young-demand.ts';
import { CurveMemo } from '../demand/curves.ts';
import { forecastDemand } from '../demand/forecast.ts';
import {
  type DemandForecast,
  type DemandHistory,
  type DemandRequest,
  demandHistory,
} from '../demand/history.ts';

/** Level of the upper quantile of forecasts. */
export const LEVEL = 0.9;
/** Maximum number of series that are forecast in one epoch. Long ones with the lowest recent demand are left out. */
export const SERIES_MAX = 10_000;
/** Maximum number of short series among them, those with the most recent requests first. They take some 0.1 s. */
const SHORT_SERIES_MAX = 1_000;

/** Splits the id of a series: 32 hex digits, then the region. */
export const pairOf = (id: string) => ({ key16: id.slice(0, 32) as Key16, region: id.slice(32) as RegionId });

/** The demand of a cluster, and what follows from it for each resource and region. Times are demand time, ms. */
export class Outlook {
  readonly history: History;
  readonly #memo = new CurveMemo();
  readonly #young = new YoungDemand();
  #shares = new RegionShares();
  readonly #shortSeries: ShortSeries;

  /** `profilesMs`: interval at which the mean demand of similar resources is computed, which reads the whole history. */
  constructor(historyBytes?: number, profilesMs?: number) {
    this.history = new History(historyBytes);
    this.#shortSeries = new ShortSeries(this.history, profilesMs);
  }

  /** Learns from the history after it has been restored. */
  restored(): void {
    this.#shares = new RegionShares();
    if (this.history.size > 0) this.#young.restored();
    for (const resource of this.history.resources()) {
      if (isFamily(resource.key16)) continue;
      for (const { region, recent, last } of resource.regions)
        this.#shares.add(resource, region, recent, Math.min(last, this.history.now));
    }
  }

  /** See `History.add`. */
  add(summary: Summary): boolean {
    if (!this.history.add(summary)) return false;
    this.#young.add(summary);
    this.#addShares(summary);
    return true;
  }

  /** Adds an hour of an old log. */
  addPast(summary: Summary): void {
    this.history.count(summary);
    this.#young.restored();
    this.#addShares(summary);
  }

  #addShares(summary: Summary): void {
    for (const resource of summary.resources) {
      if (isFamily(resource.key16)) continue;
      for (const { region, count } of resource.regions) this.#shares.add(resource, region, count, summary.to);
    }
  }

  /**
   * Functions that read the series of the `wanted` resources: first long ones, then short ones. Each is read only when
   * it is forecast, because all of them together take some 90 MB.
   */
  series(now: number, wanted: (key16: Key16) => boolean = () => true): (() => DemandHistory | undefined)[] {
    const { history } = this;
    const short = this.#shortSeries.series(now, SHORT_SERIES_MAX, wanted);
    const long = [...history.established()].filter(({ resource }) => wanted(resource.key16));
    const room = SERIES_MAX - short.length;
    if (long.length > room)
      long.sort((a, b) => recentAt(b.region, now) - recentAt(a.region, now)).splice(room);
    return [
      ...long.map(
        ({ resource, region }) =>
          () =>
            demandHistory(history, resource.key16, region, now),
      ),
      ...short.map((one) => () => one),
    ];
  }

  forecast(series: DemandHistory, request: DemandRequest): DemandForecast {
    return forecastDemand(this.#young.repaired(series, request.windowMs), request, this.#memo);
  }

  /**
   * Returns the requests that are expected from a region without a forecast of its own, given the `forecasts` of the
   * others, in thousandths. Too few for the agreed forecast count as 0.
   */
  borrowed(key16: Key16, region: RegionId, forecasts: readonly VectorRegion[], now: number): number {
    const resource = this.history.get(key16);
    // Each PoP learns by itself what to expect of a family that its region has not requested.
    const expected = resource && !isFamily(key16) ? this.#borrow(resource, region, forecasts, now) : 0;
    return expected >= EXPECTED_MIN ? expected : 0;
  }

  /**
   * Completes the `forecasts` of a resource: returns one for each other of the `regions`. If there is none to borrow
   * from, the few requests so far and those for similar resources stand for them.
   */
  completion(
    key16: Key16,
    regions: readonly RegionId[],
    forecasts: readonly VectorRegion[],
    { now, horizonMs }: Pick<DemandRequest, 'now' | 'horizonMs'>,
  ): VectorRegion[] {
    const resource = this.history.get(key16);
    if (!resource) return [];
    const sparse = ({ region, total, first }: RegionDemand): VectorRegion => {
      const prior = this.#shortSeries.prior(resource, region, now);
      // The first request only starts the observation. It counts half, as with Jeffreys's prior.
      const rate = (total - 1 / 2 + prior.requests) / (Math.max(0, now - first) + prior.overMs);
      return { region, expected: Math.round(1_000 * rate * horizonMs) };
    };
    const own = forecasts.length > 0 ? [] : resource.regions.map(sparse);
    const known = [...forecasts, ...own];
    const others = regions.filter((region) => !known.some((one) => one.region === region));
    return [
      ...own,
      ...others.map((region) => ({ region, expected: this.#borrow(resource, region, known, now) })),
    ];
  }

  #borrow(
    resource: ResourceDemand,
    region: RegionId,
    forecasts: readonly VectorRegion[],
    now: number,
  ): number {
    if (forecasts.length === 0) return 0;
    const others = forecasts.map((one) => one.region);
    const sum = forecasts.reduce((all, { expected }) => all + expected, 0);
    return Math.round(sum * this.#shares.ratio(resource, region, others, now));
  }
}
