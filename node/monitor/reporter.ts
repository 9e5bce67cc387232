import { DiskTrend } from '../../protocol/monitoring/disk-trend.ts';
import {
  AMOUNT_MAX,
  type Figures,
  figuresOf,
  type PopReport,
  ROWS_MAX,
  SENTENCE_MAX,
} from '../../protocol/monitoring/messages.ts';
import type { Result } from '../rpc/methods/methods.ts';
import { type Condition, problemsOf, upcomingOf } from './findings.ts';
import type { Parts } from './parts.ts';

type Needs = Pick<
  Parts,
  'capacity' | 'clock' | 'metrics' | 'peers' | 'puller' | 'purgeLog' | 'status' | 'store' | 'traffic'
>;

const cut = (text: string): string => text.slice(0, SENTENCE_MAX);

/** Writes the reports of this PoP. */
export class Reporter {
  readonly #parts: Needs;
  readonly #disk = new DiskTrend();
  /** The counters at the previous report, and its monotonic time. */
  #previous: { readonly at: number; readonly totals: Figures };
  #problems: PopReport['problems'] = [];

  constructor(parts: Needs) {
    this.#parts = parts;
    this.#previous = { at: parts.clock.monotonic(), totals: figuresOf(() => 0) };
  }

  async next(bursts: PopReport['bursts']): Promise<PopReport> {
    const { capacity, peers, puller, store } = this.#parts;
    const status = await this.#parts.status();
    const condition = await this.#condition(status);
    const { copies } = store.replicas.catalogue.worth;
    const roundTrips = peers.connected().flatMap((pop) => peers.roundTripMs(pop) ?? []);
    return {
      version: status.version,
      startedAt: status.startedAt,
      rates: await this.#rates(),
      load: Math.min(1, capacity.busy),
      diskBytes: status.storage.diskBytes,
      diskBudget: status.storage.diskBudget,
      freeBytes: condition.freeBytes,
      nearestMs: roundTrips.length > 0 ? Math.min(...roundTrips) : null,
      copiedBytes: status.mirror.pulledBytes,
      usedBytes: copies.reduce((sum, { usedBytes }) => sum + usedBytes, 0),
      awaited: await this.#awaited(),
      problems: this.#datedProblems(condition),
      upcoming: upcomingOf(condition)
        .slice(0, ROWS_MAX)
        .map((event) => ({ ...event, what: cut(event.what) })),
      bursts,
      transfers: puller
        .progress()
        .slice(0, ROWS_MAX)
        .map((transfer) => ({ ...transfer, sources: transfer.sources.slice(0, ROWS_MAX) })),
    };
  }

  async #awaited(): Promise<PopReport['awaited']> {
    const [last] = await this.#parts.purgeLog.list({ limit: 1, site: null, before: null });
    return (last?.receipts ?? [])
      .flatMap(({ pop, acknowledged }) => (acknowledged ? [] : [pop]))
      .slice(0, ROWS_MAX);
  }

  async #rates(): Promise<Figures> {
    const { clock, metrics, traffic } = this.#parts;
    const { total: requests, hits, mirroredHits: savedHits, waitMs, savedMs, plainOriginBytes } = traffic;
    const totals = {
      requests,
      hits,
      savedHits,
      waitMs,
      savedMs,
      plainOriginBytes,
      originBytes: await metrics.value('origin_bytes_total'),
      peerBytes: await metrics.value('pulled_bytes_total'),
      dnsQueries: await metrics.value('dns_queries_total'),
    };
    const before = this.#previous;
    this.#previous = { at: clock.monotonic(), totals };
    const seconds = Math.max(1, this.#previous.at - before.at) / 1000;
    return figuresOf((name) => (totals[name] - before.totals[name]) / seconds);
  }

  async #condition({ name, now, ready, lacks, storage }: Result<'status'>): Promise<Condition> {
    const { metrics, clock } = this.#parts;
    const [[free], certificates, origins] = await Promise.all([
      metrics.series('filesystem_avail_bytes'),
      metrics.series('certificate_expiry_timestamp_seconds'),
      metrics.series('origin_down_since_timestamp_seconds'),
    ]);
    return {
      name,
      now,
      ready,
      lacks,
      // Some network file systems report exabytes.
      freeBytes: free ? Math.min(AMOUNT_MAX, free.value) : null,
      growth: free ? this.#disk.add(clock.monotonic(), free.value, storage.diskBytes) : 0,
      // Automatic certificates need nobody until an order fails, and `lacks` shows that.
      certificates: certificates
        .filter(({ labels }) => labels.kind !== 'auto')
        .map(({ labels, value }) => ({
          isTls: labels.kind === 'tls',
          name: labels.name,
          expiry: Math.round(1000 * value),
        })),
      downSites: origins.filter(({ value }) => value > 0).map(({ labels }) => labels.site),
    };
  }

  #datedProblems(condition: Condition): PopReport['problems'] {
    // A count in the text may change while the problem lasts.
    const kindOf = (what: string) => cut(what).replace(/\b\d+\b/g, '');
    const starts = new Map(this.#problems.map(({ what, since }) => [kindOf(what), since]));
    this.#problems = problemsOf(condition)
      .slice(0, ROWS_MAX)
      .map(({ what, effect, remedy }) => ({
        what: cut(what),
        effect,
        remedy: cut(remedy),
        since: starts.get(kindOf(what)) ?? condition.now,
      }));
    return this.#problems;
  }
}
