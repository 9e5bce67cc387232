import {
  addTally,
  DAY_MS,
  GAIN_PROTOCOL,
  type GainDay,
  type GainReport,
  type GainRequest,
  type GainTally,
  gainDay,
  writtenGainDay,
} from '../../../protocol/admin/monitoring/gain-ledger.ts';
import {
  NO_SITE,
  type ResponseTally,
  talliesBetween,
} from '../../../protocol/admin/monitoring/response-counts.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { isSlice, type Key16 } from '../../../protocol/core/ids.ts';
import type { Table } from '../../../protocol/core/ports/database.ts';
import { atMost } from '../../../protocol/core/ports/waiting.ts';
import { recordTable } from '../../storage/record-table.ts';
import { type Gain, type GainQuery, gainFigures, gainSummary, WEEK_DAYS } from '../rpc/results/gain.ts';
import { popName } from '../rpc/results/names.ts';
import { askPops, type Replies } from './ask.ts';
import type { MonitorParts } from './parts.ts';

/** `status` waits for the replies, also when a peer hangs, real ms. */
const DEADLINE_MS = 1_000;
/** Time for which `status` reuses them, because scripts call it often, real ms. */
const REUSED_MS = 5_000;
const STATUS_SITES = 5;
/** Maximum number of replicas whose readiness is looked up, which may read the disk. */
const READY_MAX = 2_048;
const DAYS = recordTable('gains', gainDay, writtenGainDay);

/** Completes the account of this PoP with the traffic of each site, and adds up the accounts of all PoPs. */
export class GainReporter {
  readonly #parts: MonitorParts;
  #responses: ReadonlyMap<string, ResponseTally> = new Map();
  #originBytes: ReadonlyMap<string, number> = new Map();
  #recent: { readonly until: number; readonly replies: Promise<Replies<GainReport>> } | undefined;
  #fresh: { readonly until: number; readonly sites: Map<Key16, string | undefined> } | undefined;
  readonly #table: Table<GainDay>;
  readonly #loaded: Promise<void>;

  constructor(parts: MonitorParts) {
    this.#parts = parts;
    this.#table = parts.store.database.table(DAYS);
    this.#loaded = this.#load().catch((error) =>
      parts.log.warn('the gains of earlier runs could not be read', { error }),
    );
  }

  async #load(): Promise<void> {
    for await (const [, day] of this.#table.entries()) this.#parts.gains.ledger.restore(day);
  }

  /** Writes the days that have changed. */
  async save(): Promise<void> {
    await this.#loaded;
    this.#record();
    const changed = this.#parts.gains.ledger.takeChanged();
    await this.#table.batch(changed.map(([key, value]) => ({ type: 'put', key, value })));
  }

  async report(request: GainRequest): Promise<GainReport> {
    this.#record();
    const { clock, gains, releases, store } = this.#parts;
    const awaited = [...store.utility.awaited].filter(([key16]) => !isSlice(key16)).slice(0, READY_MAX);
    if (!this.#fresh || clock.monotonic() >= this.#fresh.until)
      this.#fresh = { until: clock.monotonic() + REUSED_MS, sites: new Map() };
    const { sites } = this.#fresh;
    await atMost(
      clock,
      DEADLINE_MS / 2,
      this.#lookUp(
        awaited.map(([key16]) => key16),
        sites,
      ).catch(() => undefined),
    );
    const present: GainDay['sites'] = [];
    for (const [key16, readyRequests] of awaited) {
      const site = sites.get(key16);
      if (site) present.push([site, { readyFiles: 1, readyRequests }]);
    }
    for (const { preload, report } of releases.own())
      present.push([preload.site, { preloadFiles: report.held }]);
    return gains.ledger.report(request, present);
  }

  /** Adds the replicas that `sites` lacks: with their site if their first client gets hits. */
  async #lookUp(keys: readonly Key16[], sites: Map<Key16, string | undefined>): Promise<void> {
    const { edge, store } = this.#parts;
    for (const key16 of keys) {
      if (sites.has(key16)) continue;
      const [replica] = await store.replicas.load(key16, true);
      const { files, fresh, obstacle } = await edge.premieres.readiness(
        key16,
        edge.refresher.announced.schemesOf(key16),
      );
      sites.set(key16, fresh === files && !obstacle ? replica?.site : undefined);
    }
  }

  /** Returns the account of the cluster. Throws `RPC_PARAMS` for an unknown site. */
  async ofCluster({ site, days, limit }: GainQuery): Promise<Gain> {
    const request = this.#requestFor(site, days);
    const gain = await this.#sum(request, await this.#askPeers(request), limit);
    const isKnown =
      gain.sites.length > 0 || this.#parts.operator.charters.current().sites.some(({ id }) => id === site);
    if (site !== undefined && !isKnown)
      throw new PresageError('RPC_PARAMS', `site: no site is called ${site}; \`presage sites\` lists them`);
    return gain;
  }

  /** Returns the last week of the busiest sites. The figures of other PoPs may be `REUSED_MS` old. */
  async forStatus(): Promise<Omit<Gain, 'days' | 'weeks'>> {
    const request = this.#requestFor(undefined, WEEK_DAYS);
    const now = this.#parts.clock.monotonic();
    if (!this.#recent || now >= this.#recent.until)
      this.#recent = { until: now + REUSED_MS, replies: this.#askPeers(request) };
    const { days, weeks, ...gain } = await this.#sum(request, await this.#recent.replies, STATUS_SITES);
    return gain;
  }

  #requestFor(site: string | undefined, days: number): GainRequest {
    return { site: site ?? null, lastDay: Math.floor(this.#parts.clock.now() / DAY_MS), days };
  }

  async #askPeers(request: GainRequest): Promise<Replies<GainReport>> {
    await this.#loaded;
    const pops = this.#parts.census.others().map((id) => ({ id, name: popName(this.#parts, id) }));
    return askPops(this.#parts, pops, GAIN_PROTOCOL, request, (own) => this.report(own), DEADLINE_MS);
  }

  async #sum(
    request: GainRequest,
    { replies, unreachable }: Replies<GainReport>,
    limit: number,
  ): Promise<Gain> {
    const reports = [await this.report(request), ...replies.map(({ reply }) => reply)];
    const sites = new Map<string, GainTally>();
    for (const [site, tally] of reports.flatMap((report) => report.sites))
      sites.set(site, addTally(sites.get(site) ?? {}, tally));
    const period = (from: number, to: number) => ({
      start: (request.lastDay - request.days + 1 + from) * DAY_MS,
      days: to - from,
      ...gainFigures(reports.flatMap((report) => report.days.slice(from, to)).reduce(addTally, {})),
    });
    const periods = (days: number) =>
      Array.from({ length: Math.ceil(request.days / days) }, (_, index) => request.days - index * days)
        .map((end) => period(Math.max(0, end - days), end))
        .reverse();
    const total = period(0, request.days);
    return {
      summary: gainSummary(total),
      total,
      sites: [...sites]
        .map(([site, tally]) => ({ site, ...gainFigures(tally) }))
        .sort((a, b) => b.requests - a.requests || (a.site < b.site ? -1 : 1))
        .slice(0, limit),
      siteCount: sites.size,
      days: periods(1),
      weeks: periods(WEEK_DAYS),
      unreachable: unreachable.toSorted(),
    };
  }

  /** Enters the traffic since the last call. It is counted anyway, so a hit does no work for the account. */
  #record(): void {
    const { clock, edge, gains, metrics } = this.#parts;
    const [responses, originBytes] = [edge.responses.read(), metrics.valuesBy('origin_bytes_total', 'site')];
    for (const [site, { requests, waitMs }] of talliesBetween(this.#responses, responses))
      if (site !== NO_SITE) gains.ledger.add(site, clock.now(), { requests, waitMs });
    for (const [site, bytes] of originBytes) {
      const added = bytes - (this.#originBytes.get(site) ?? 0);
      if (added > 0) gains.ledger.add(site, clock.now(), { originBytes: added });
    }
    this.#responses = responses;
    this.#originBytes = originBytes;
  }
}
