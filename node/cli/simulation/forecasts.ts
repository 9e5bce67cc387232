import { LEVEL, Outlook, pairOf } from '../../../forecasting/planner/outlook.ts';
import type { VectorRegion } from '../../../protocol/consensus/decision/demand-vector.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { HISTORY_BYTES } from '../../../protocol/demand/history.ts';
import { isFamily } from '../../../protocol/demand/publication.ts';
import type { Summary, SummaryResource } from '../../../protocol/demand/summary.ts';

/** The default of the charter, s. */
export const HORIZON_S = 7_200;
/**
 * The models take as long for one resource as the replay takes for dozens of requests. So each request pays for this
 * share of a resource, and the resources with the most news come first. A resource without news may still have a daily peak
 * ahead, so each request pays the same share again for those that were requested at this time yesterday.
 */
const FORECASTS_PER_REQUEST = 1 / 64;
/**
 * That share only bounds the time of a long replay, but it would starve a short one: a file with 40 requests a day earns less
 * than one forecast a day, whereas the daemon forecasts it in every epoch. So both kinds start with this credit. It is a
 * budget, and no parameter of a model: it takes as long as the forecasts that 32,000 requests pay for.
 */
const FREE_FORECASTS = 500;
const DAY_S = 86_400;
/** Number of rounds that share the priors of short series. */
const PROFILE_ROUNDS = 24;

export const SITE = 'site' as SiteId;
export const keyOf = (resource: number): Key16 => String(resource).padStart(32, '0') as Key16;
export const resourceOf = (key16: Key16): number => Number(key16);

/** A window of the whole cluster, without what the forecaster ignores. */
const WINDOW = {
  pop: 'all' as PopId,
  requests: 0,
  bytes: 0,
  tail: { requests: 0, bytes: 0 },
  capacities: { storageBudgetMiB: 0, storageFreeMiB: 0, fillKiBps: 0, load: 0, state: 'up' },
  rateSums: [],
  coRequested: [],
} as const;

/**
 * The forecaster of the daemon in a replay, in which each PoP is a region. Correct PoPs with the same summaries propose
 * the same numbers, so one stands for all, and for their consensus. Times are in seconds.
 */
export class Forecasts {
  readonly #outlook: Outlook;
  readonly #regions: readonly RegionId[];
  /** Requests in the current window, by resource and PoP. */
  readonly #window = new Map<number, Map<number, number>>();
  /** Requests since the last forecast of each resource that has a series. */
  readonly #news = new Map<Key16, number>();
  /** Requests per second at each PoP, and until when they hold. */
  readonly #rates = new Map<Key16, { readonly rates: readonly number[]; readonly until: number }>();
  /** The requests for resources with a series in the windows of the last day, oldest first. */
  readonly #past: { readonly to: number; readonly requests: ReadonlyMap<Key16, number> }[] = [];
  #from: number;
  #credit = FREE_FORECASTS;
  #quietCredit = FREE_FORECASTS;

  constructor(pops: number, start: number, intervalS: number) {
    this.#outlook = new Outlook(HISTORY_BYTES, 1_000 * PROFILE_ROUNDS * intervalS);
    this.#regions = Array.from({ length: pops }, (_, pop) => String(pop) as RegionId);
    this.#from = start;
  }

  count(resource: number, pop: number): void {
    const counts = this.#window.get(resource) ?? new Map<number, number>();
    this.#window.set(resource, counts.set(pop, (counts.get(pop) ?? 0) + 1));
    this.#credit += FORECASTS_PER_REQUEST;
    this.#quietCredit += FORECASTS_PER_REQUEST;
  }

  /** Ends the window and updates the forecasts. `counted` may add series to the summary. */
  update(now: number, counted: (summary: Summary) => Summary): void {
    const summary = counted(this.#close(now));
    this.#outlook.add(summary);
    const window = new Map<Key16, number>();
    this.#past.push({ to: now, requests: window });
    for (const { key16, regions } of summary.resources) {
      if ((this.#outlook.history.get(key16)?.slot ?? -1) < 0) continue;
      const requests = regions.reduce((sum, { count }) => sum + count, 0);
      this.#news.set(key16, (this.#news.get(key16) ?? 0) + requests);
      window.set(key16, requests);
    }
    for (const [key16, { until }] of this.#rates) if (until <= now) this.#rates.delete(key16);
    this.#forecast(new Set([...this.#takeDue(), ...this.#takeQuiet(now)]), now, summary.to - summary.from);
  }

  /** The resources and families with expected requests at a PoP, and how many per second. */
  at(pop: number): { readonly key16: Key16; readonly rate: number }[] {
    return [...this.#rates]
      .map(([key16, { rates }]) => ({ key16, rate: rates[pop] ?? 0 }))
      .filter(({ rate }) => rate > 0);
  }

  #close(now: number): Summary {
    const resources = [...this.#window].map(([resource, counts]): SummaryResource => {
      const regions = [...counts].map(([pop, count]) => ({ region: this.#regions[pop]!, count, bytes: 0 }));
      return { key16: keyOf(resource), site: SITE, size: 0, kind: 0, group: 0, clients: [0, 0], regions };
    });
    const [from, to] = [Math.floor(1_000 * this.#from), Math.floor(1_000 * now)];
    this.#window.clear();
    this.#from = now;
    return { ...WINDOW, sequence: to, from, to, resources };
  }

  /** All families, and as many resources as have been paid for. */
  #takeDue(): Key16[] {
    const families = [...this.#news.keys()].filter(isFamily);
    const resources = [...this.#news]
      .filter(([key16]) => !isFamily(key16))
      .sort((a, b) => b[1] - a[1])
      .slice(0, Math.floor(this.#credit))
      .map(([key16]) => key16);
    this.#credit -= resources.length;
    for (const key16 of resources) this.#news.delete(key16);
    return [...families, ...resources];
  }

  /** As many resources without recent requests as have been paid for, by their requests in yesterday's horizon. */
  #takeQuiet(now: number): Key16[] {
    while (this.#past[0]!.to <= now - DAY_S) this.#past.shift();
    const yesterday = new Map<Key16, number>();
    for (const { to, requests } of this.#past) {
      if (to <= now - DAY_S + HORIZON_S)
        for (const [key16, count] of requests) yesterday.set(key16, (yesterday.get(key16) ?? 0) + count);
      else if (to > now - HORIZON_S) for (const key16 of requests.keys()) yesterday.delete(key16);
    }
    const due = [...yesterday].sort((a, b) => b[1] - a[1]).slice(0, Math.floor(this.#quietCredit));
    this.#quietCredit -= due.length;
    return due.map(([key16]) => key16);
  }

  #forecast(due: ReadonlySet<Key16>, nowS: number, windowMs: number): void {
    if (due.size === 0) return;
    const now = Math.floor(1_000 * nowS);
    const request = { now, windowMs, horizonMs: 1_000 * HORIZON_S, level: LEVEL };
    const forecasts = new Map<Key16, VectorRegion[]>([...due].map((key16) => [key16, []]));
    for (const read of this.#outlook.series(now, (key16) => due.has(key16))) {
      const series = read();
      if (!series) continue;
      const { key16, region } = pairOf(series.id);
      const { mean } = this.#outlook.forecast(series, request);
      if (mean > 0) forecasts.get(key16)?.push({ region, expected: mean });
    }
    for (const [key16, known] of forecasts) {
      const expectedIn = (region: RegionId) =>
        known.find((one) => one.region === region)?.expected ??
        this.#outlook.borrowed(key16, region, known, now);
      const rates = this.#regions.map((region) => expectedIn(region) / 1_000 / HORIZON_S);
      this.#rates.set(key16, { rates, until: nowS + HORIZON_S });
    }
  }
}
