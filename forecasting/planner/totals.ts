import { hash } from 'node:crypto';
import type { VectorResource } from '../../protocol/consensus/decision/demand-vector.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../protocol/core/ids.ts';
import { type Flow, largestFlows, mergeFlows, scaled, totalOf } from '../../protocol/demand/flows.ts';
import { History } from '../../protocol/demand/history.ts';
import { FAMILY_MARK } from '../../protocol/demand/publication.ts';
import { CurveMemo } from '../demand/curves.ts';
import { forecastDemand } from '../demand/forecast.ts';
import { type DemandForecast, demandHistory } from '../demand/history.ts';
import { NaiveGuard } from '../demand/naive-guard.ts';
import { LEVEL, pairOf } from './outlook.ts';
import type { RegionForecast } from './region-forecast.ts';

// DNS steers all requests of a site and region together, so it needs a forecast of their total, including what cannot be
// cached. Each site has two series per region for that, of requests and of MiB, which are forecast like those of a file.
//
// The PoPs agree on them as on any resource. Their keys end like those of families, so no release replicates them, and
// the rules of consensus are the same as without them. Their number in a proposal is the peak rate, in thousandths per second.

/** How long before a peak it enters the plan, demand ms. Handovers and the TTL fit into that time. */
const LEAD_MS = 15 * 60_000;
const MARK = `707a15${FAMILY_MARK}`;
const UNITS = { requests: 1, bytes: 2 ** 20 } as const;
const MEASURES = ['requests', 'bytes'] as const;
const HISTORY_BYTES = 8 << 20;
/** Maximum number of flows of a window that count. */
const FLOWS_MAX = 256;
/** Number of windows that are kept for charts. */
const SHOWN = 120;
/** Age of a series from which the models have enough whole minutes, demand ms. */
const MODELLED_MS = 5 * 60_000;
const MILLI = 1_000;

const keyOf = (site: SiteId, measure: keyof typeof UNITS) =>
  (hash('sha256', `${measure} ${site}`).slice(0, 32 - MARK.length) + MARK) as Key16;

export const isTotal = (key16: Key16): boolean => key16.endsWith(MARK);

/** Returns the flows among agreed resources, per second of demand time. */
export function flowsOfTotals(resources: readonly VectorResource[]): Flow[] {
  const flows = resources
    .filter(({ key16 }) => isTotal(key16))
    .flatMap(({ key16, site, regions }) => {
      const measure = key16 === keyOf(site, 'bytes') ? 'bytes' : 'requests';
      return regions.map(({ region, expected }) => ({
        site,
        region,
        requests: 0,
        bytes: 0,
        [measure]: (expected * UNITS[measure]) / MILLI,
      }));
    });
  return [...mergeFlows(flows).values()];
}

/** Requests per second of demand time in the last windows, oldest first, and what was expected a window before each. */
export interface RegionTotals {
  readonly region: RegionId;
  readonly actual: readonly number[];
  readonly expected: readonly (number | null)[];
}

/** The forecast of a seasonal flow for now, and its mean after `LEAD_MS`. */
type Cycle = RegionForecast & { readonly ahead: number };

/** Returns the higher value of each cycle, scaled to the higher total. One site's peak may end as that of another begins. */
function peaksOf(cycles: readonly Cycle[]): RegionForecast[] {
  const sum = (pick: (now: number, ahead: number) => number) =>
    cycles.reduce((all, { forecast, ahead }) => all + pick(forecast.mean, ahead), 0);
  const factor =
    Math.max(
      sum((now) => now),
      sum((_, ahead) => ahead),
    ) / (sum(Math.max) || 1);
  return cycles.map(({ ahead, forecast, ...flow }) => ({
    ...flow,
    forecast: { ...forecast, mean: Math.round(factor * Math.max(forecast.mean, ahead)) },
  }));
}

/** Forecasts the traffic of each site and region. Times are demand time, ms. */
export class Totals {
  readonly history = new History(HISTORY_BYTES);
  /** For the next proposal. Only a cycle tells more than the router has measured. */
  peaks: RegionForecast[] = [];
  readonly #memo = new CurveMemo();
  readonly #guard = new NaiveGuard();
  readonly #shown = new Map<RegionId, RegionTotals>();
  #expected = new Map<RegionId, number>();

  get regions(): RegionTotals[] {
    return [...this.#shown.values()].sort((a, b) => (a.region < b.region ? -1 : 1));
  }

  /** Adds the requests and bytes of a time span. */
  add(sums: readonly Flow[], from: number, to: number): void {
    const resources = largestFlows(sums, FLOWS_MAX).flatMap(({ site, region, ...sum }) =>
      MEASURES.map((measure) => ({
        key16: keyOf(site, measure),
        site,
        size: 0,
        kind: 0,
        group: 0,
        clients: [0, 0] as const,
        regions: [{ region, count: Math.round(sum[measure] / UNITS[measure]), bytes: 0 }],
      })),
    );
    this.history.count({ pop: '' as PopId, from, to, resources });
  }

  /** Ends a window in which the `flows` were measured, per second, and forecasts the next one. */
  next(flows: readonly Flow[], now: number, windowMs: number): void {
    const seconds = windowMs / 1_000;
    const end = windowMs * Math.floor(now / windowMs);
    this.add(
      flows.map((flow) => scaled(flow, seconds)),
      end - windowMs,
      end,
    );
    this.#show(flows);
    const last = new Map(
      flows.map(({ site, region, requests }) => [keyOf(site, 'requests') + region, requests]),
    );
    // As rates, because the requests of a whole window can exceed the range of a forecast.
    for (const [id, requests] of last) this.#guard.count(id, requests);
    for (const { id, next } of this.#guard.guard(this.#forecast(now), now, Number.POSITIVE_INFINITY))
      last.set(id, next / MILLI);
    this.#expected = new Map([...this.#shown.keys()].map((region) => [region, 0]));
    for (const [id, rate] of last)
      this.#expected.set(pairOf(id).region, (this.#expected.get(pairOf(id).region) ?? 0) + rate);
  }

  /** Renews `peaks`. Returns the forecasts of requests for the next second. */
  #forecast(now: number): DemandForecast[] {
    const forecasts: DemandForecast[] = [];
    const cycles: Cycle[] = [];
    for (const { resource, region } of this.history.established()) {
      const { key16, site } = resource;
      const series = now - region.first >= MODELLED_MS && demandHistory(this.history, key16, region, now);
      if (!series) continue;
      const at = (time: number) =>
        forecastDemand(series, { now: time, windowMs: 1_000, horizonMs: 1_000, level: LEVEL }, this.#memo);
      const current = at(now);
      if (key16 === keyOf(site, 'requests')) forecasts.push(current);
      if (current.class !== 'seasonal') continue;
      const forecast = { ...current, next: 0 };
      cycles.push({ key16, site, size: 0, region: region.region, forecast, ahead: at(now + LEAD_MS).mean });
    }
    const alike = Map.groupBy(
      cycles,
      ({ key16, site, region }) => `${region} ${key16 === keyOf(site, 'requests')}`,
    );
    this.peaks = [...alike.values()].flatMap(peaksOf);
    return forecasts;
  }

  #show(flows: readonly Flow[]): void {
    const byRegion = Map.groupBy(flows, ({ region }) => region);
    for (const region of new Set([...this.#shown.keys(), ...byRegion.keys()])) {
      const known = this.#shown.get(region);
      const actual = [...(known?.actual ?? []), totalOf(byRegion.get(region) ?? []).requests].slice(-SHOWN);
      const expected = [...(known?.expected ?? []), this.#expected.get(region) ?? null].slice(-SHOWN);
      if (actual.some(Boolean)) this.#shown.set(region, { region, actual, expected });
      else this.#shown.delete(region);
    }
  }
}
