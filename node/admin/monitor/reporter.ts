import { CLOCK_ERROR_MS } from '../../../protocol/admin/monitoring/clock-check.ts';
import { DiskTrend } from '../../../protocol/admin/monitoring/disk-trend.ts';
import {
  type Figures,
  figuresOf,
  type PopReport,
  ROWS_MAX,
  SENTENCE_MAX,
  SUBJECT_MAX,
} from '../../../protocol/admin/monitoring/messages.ts';
import { isSlice } from '../../../protocol/core/ids.ts';
import { PROBLEMS, type Problem, problem as problemOf } from '../../../protocol/core/problems.ts';
import { FORECAST_KINDS } from '../../../protocol/placement/replication-accounts.ts';
import { asSentence } from '../../platform/wording.ts';
import type { Result } from '../rpc/methods/methods.ts';
import { upcomingOf } from './measurements.ts';
import type { MonitorParts } from './parts.ts';

type Needs = Pick<
  MonitorParts,
  | 'capacity'
  | 'routing'
  | 'clock'
  | 'edge'
  | 'incidents'
  | 'measurements'
  | 'metrics'
  | 'peers'
  | 'puller'
  | 'purgeLog'
  | 'status'
  | 'store'
  | 'traffic'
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

  /** `ofLinks`: the problems between this PoP and its peers. */
  async next(bursts: PopReport['bursts'], ofLinks: readonly Problem[]): Promise<PopReport> {
    const { capacity, clock, measurements, peers, puller, store } = this.#parts;
    const measured = await measurements.take();
    await this.#parts.incidents.sample();
    const status = await this.#parts.status();
    const { freeBytes } = measured;
    const growth =
      freeBytes === null ? 0 : this.#disk.add(clock.monotonic(), freeBytes, status.storage.diskBytes);
    this.#problems = reportedProblems(
      { ...status, problems: [...status.problems, ...ofLinks] },
      this.#problems,
    );
    const { copies } = store.utility;
    const roundTrips = peers.connected().flatMap((pop) => peers.roundTripMs(pop) ?? []);
    return {
      at: status.now,
      version: status.version,
      startedAt: status.startedAt,
      rates: await this.#rates(),
      load: Math.min(1, Math.max(capacity.busy, this.#parts.routing.meter.load)),
      diskBytes: status.storage.diskBytes,
      diskBudget: status.storage.diskBudget,
      freeBytes,
      nearestMs: roundTrips.length > 0 ? Math.min(...roundTrips) : null,
      copiedBytes: status.mirror.pulledBytes,
      usedBytes: copies.reduce((sum, { usedBytes }) => sum + usedBytes, 0),
      forecastHits: copies.reduce(
        (sum, { kind, uses }) => sum + (FORECAST_KINDS.includes(kind) ? uses : 0),
        0,
      ),
      awaited: await this.#awaited(),
      problems: this.#problems,
      upcoming: upcomingOf(measured, status, growth)
        .slice(0, ROWS_MAX)
        .map((event) => ({ ...event, what: cut(event.what) })),
      bursts,
      transfers: puller
        .progress()
        .filter(({ key16 }) => !isSlice(key16))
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
    const { clock, edge, metrics, traffic } = this.#parts;
    const { requests, hits, revalidated, bytes: sentBytes, waitMs } = edge.responses.total();
    const { mirroredHits: savedHits, savedMs, plainOriginBytes } = traffic;
    const totals = {
      requests,
      hits,
      revalidated,
      sentBytes,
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
}

/** Moves the problems in a report that has just arrived to this PoP's clock, if the sender's is wrong. */
export function onOwnClock(report: PopReport, now: number): PopReport {
  const behindMs = Math.floor(now) - (report.at ?? now);
  if (Math.abs(behindMs) <= CLOCK_ERROR_MS) return report;
  const problems = report.problems.map((one) => ({ ...one, since: Math.max(0, one.since + behindMs) }));
  return { ...report, problems };
}

/** Returns as many problems as a report holds. Kinds take turns, so that a hundred origins do not hide one disk. */
function fitting(problems: readonly Problem[]): readonly Problem[] {
  if (problems.length <= ROWS_MAX) return problems;
  const kept = [...Map.groupBy(problems, ({ code }) => code).values()]
    // The failing sites are few, and end with a count of their own.
    .flatMap((ofKind) => ofKind.map((one, turn) => ({ one, turn: one.code === 'SITE_FAILING' ? 0 : turn })))
    .sort((a, b) => a.turn - b.turn)
    .slice(0, ROWS_MAX - 1)
    .map(({ one }) => one);
  const rest = problemOf(
    'OTHER',
    `${problems.length - kept.length} more problems`,
    'run `presage status --json` there',
  );
  return [...problems.filter((one) => kept.includes(one)), rest];
}

/** Returns the problems of a PoP, as its peers get them. One that was in the `previous` report keeps its start. */
export function reportedProblems(
  { problems, ready, now }: Pick<Result<'status'>, 'problems' | 'ready' | 'now'>,
  previous: PopReport['problems'],
): PopReport['problems'] {
  return fitting(problems).map(({ code, what, remedy, ...problem }) => {
    const subject = problem.subject.slice(0, SUBJECT_MAX);
    const before = previous.find((one) => one.code === code && one.subject === subject);
    return {
      code,
      subject,
      what: cut(what),
      effect: PROBLEMS[code].effect ?? (ready ? 'Clients are still served.' : 'Not ready for new clients.'),
      remedy: cut(asSentence(remedy ?? 'if this lasts, run `presage doctor` there')),
      since: problem.since ?? Math.min(now, before?.since ?? now),
    };
  });
}
