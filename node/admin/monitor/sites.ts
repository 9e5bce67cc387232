import { NO_SITE, type ResponseTally, tallyOf } from '../../../protocol/admin/monitoring/response-counts.ts';
import { stepsFor } from '../../../protocol/admin/monitoring/site-history.ts';
import {
  SITES_PROTOCOL,
  type SitesReport,
  type SitesRequest,
} from '../../../protocol/admin/monitoring/site-messages.ts';
import { shownWaits, WAIT_NAMES } from '../../../protocol/admin/monitoring/waited.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { SiteRow, SitesQuery, SitesResult } from '../rpc/methods/sites.ts';
import { askPops, type NamedPop } from './ask.ts';
import type { MonitorParts } from './parts.ts';

/** Fewest steps in a history, so that the chart of a new PoP has an axis. */
const STEPS_MIN = 6;

type Needs = Pick<MonitorParts, 'clock' | 'failures' | 'operator' | 'peers' | 'streams'>;
type PopRow = SitesReport['rows'][number] & { readonly pop: string };

/** Adds up the tallies of several PoPs. */
function sumOf(all: readonly (readonly number[])[]): ResponseTally {
  return tallyOf((_, index) => all.reduce((sum, values) => sum + (values[index] ?? 0), 0));
}

/** Returns a tally without its waits, which operators get only for the last hour. */
function countsOf(tally: ResponseTally): SiteRow['totals'] {
  const { requests, hits, redirects, clientErrors, serverErrors, bytes, waitMs, revalidated } = tally;
  return { requests, hits, redirects, clientErrors, serverErrors, bytes, waitMs, revalidated };
}

function lastHourOf(reports: readonly SitesReport[]): SitesResult['lastHour'] {
  const sums = sumOf(reports.flatMap(({ lastHour }) => (lastHour ? [lastHour] : [])));
  const waited = Object.fromEntries(WAIT_NAMES.map((name) => [name, sums[name]]));
  return { requests: Math.round(sums.requests), waitedMs: shownWaits(waited) };
}

/** Builds the result of the RPC method `sites`. `own` returns the report of this PoP. */
export async function sitesOf(
  parts: Needs,
  pops: readonly NamedPop[],
  own: (request: SitesRequest) => SitesReport,
  { site: wanted, match = '', limit, spanMs }: SitesQuery,
): Promise<SitesResult> {
  const { clock, failures, operator } = parts;
  const request = { site: wanted ?? null, spanMs };
  const { replies, unreachable } = await askPops(parts, pops, SITES_PROTOCOL, request, own);
  const now = Math.floor(clock.now());
  const bySite = Map.groupBy(
    replies.flatMap(({ pop, reply }) => reply.rows.map((row) => ({ ...row, pop }))),
    ({ site }) => site,
  );
  const hosts = new Map<string, readonly string[]>(
    operator.charters.current().sites.map((site) => [site.id, site.hosts]),
  );
  const ids = [...new Set([...hosts.keys(), ...bySite.keys()])].filter((id) => id !== NO_SITE);
  if (wanted !== undefined && !ids.includes(wanted))
    throw new PresageError('RPC_PARAMS', `site: no site is called ${wanted}; \`presage sites\` lists them`);
  const isMatch = (id: string) =>
    id === (wanted ?? id) &&
    [id, ...(hosts.get(id) ?? [])].some((name) => name.includes(match.toLowerCase()));
  const rows = ids.filter(isMatch).map((site): SiteRow => {
    const change = failures.changes.lastOf(site);
    return {
      site,
      hosts: [...(hosts.get(site) ?? [])],
      ...merged(bySite.get(site) ?? [], now),
      change: change ? { name: change.name, at: failures.unixTime(change.at) } : null,
    };
  });
  const reports = replies.map(({ reply }) => reply);
  return {
    sites: rows.sort(byUrgency).slice(0, limit),
    spanMs,
    total: rows.length,
    failing: rows.filter(({ failure }) => failure).length,
    unknownHosts: merged(bySite.get(NO_SITE) ?? [], now).totals.requests,
    unreachable,
    history: historyOf(reports, spanMs, now),
    lastHour: lastHourOf(reports),
    changes: failures.changes.all
      .filter(({ sites }) => wanted === undefined || sites.has(wanted))
      .map(({ name, at }) => ({ name, at: failures.unixTime(at) })),
  };
}

function merged(rows: readonly PopRow[], now: number) {
  const failures = rows.flatMap(({ pop, failure }) => (failure ? [{ pop, ...failure }] : []));
  const [oldest] = failures.toSorted((a, b) => b.ageMs - a.ageMs);
  return {
    totals: countsOf(sumOf(rows.map(({ totals }) => totals))),
    rates: countsOf(sumOf(rows.map(({ rates }) => rates))),
    period: countsOf(sumOf(rows.map(({ period = [] }) => period))),
    originFailsAt: rows.filter(({ isOriginFailing }) => isOriginFailing).map(({ pop }) => pop),
    failure: oldest
      ? { what: oldest.what, since: now - oldest.ageMs, pops: failures.map(({ pop }) => pop) }
      : null,
  };
}

const byUrgency = (a: SiteRow, b: SiteRow): number =>
  Number(b.failure !== null) - Number(a.failure !== null) ||
  Number(b.originFailsAt.length > 0) - Number(a.originFailsAt.length > 0) ||
  b.rates.requests - a.rates.requests ||
  b.totals.requests - a.totals.requests ||
  (a.site < b.site ? -1 : 1);

/** Sums the steps of all PoPs, and omits the time before the first record. */
function historyOf(reports: readonly SitesReport[], spanMs: number, now: number): SitesResult['history'] {
  const { stepMs, length } = stepsFor(spanMs);
  const all = Array.from({ length }, (_, index) => {
    const known = reports.map((report) => report.steps[index]).filter((step) => step != null);
    return known.length > 0 ? countsOf(sumOf(known)) : null;
  });
  const steps = all.slice(Math.max(0, Math.min(length - STEPS_MIN, all.findIndex(Boolean))));
  return { start: (Math.floor(now / stepMs) - steps.length + 1) * stepMs, stepMs, steps };
}
