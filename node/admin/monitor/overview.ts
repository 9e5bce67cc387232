import { type PopReport, ROWS_MAX } from '../../../protocol/admin/monitoring/messages.ts';
import type { Announcement } from '../../../protocol/demand/announcement.ts';
import { VERSION } from '../../platform/version.ts';
import { forecasterStatus } from '../rpc/methods/actor-queries.ts';
import type { Overview, PopRow } from '../rpc/methods/overview.ts';
import { keysOf, popName } from '../rpc/results/names.ts';
import type { PlacementSource } from '../rpc/results/placements.ts';
import { forecastErrors, scoredTotals } from './forecast-errors.ts';
import type { MonitorParts } from './parts.ts';
import { announcedEvents, preloadEvents } from './premieres.ts';
import { clusterProblems, headlineOf } from './problems.ts';
import type { MonitorSurvey } from './recorder.ts';
import { announcements } from './resources.ts';

/** Builds the result of the RPC method `overview`. */
export async function overviewOf(
  parts: MonitorParts,
  { pops, requests: recentOf, sums, lastHour }: MonitorSurvey,
  placements: PlacementSource['placements'],
): Promise<Overview> {
  const { actors, clock, demand, identity, operator } = parts;
  const [{ forecastAccuracy, totals }, announced] = await Promise.all([
    forecasterStatus(actors),
    announcements(parts),
  ]);
  const now = Math.floor(clock.now());
  const { regions, horizonMs, epochMs } = operator.charters.current();
  const problems = clusterProblems(pops, identity.name, now);
  const reports = pops.flatMap(({ report }) => report ?? []);
  const describe = (list: Announcement[]) =>
    announcedEvents(parts, list.slice(0, ROWS_MAX), pops, placements);
  const [ahead, begun, preloads] = await Promise.all([
    describe(announced.filter(({ at }) => at > now)),
    describe(announced.filter(({ at }) => at <= now)),
    preloadEvents(parts, reports),
  ]);
  return {
    name: identity.name,
    version: VERSION,
    regions: [...regions],
    now,
    demandNow: Math.floor(demand.at(now)),
    demandSpeed: demand.speed,
    headline: headlineOf(pops, problems, now),
    lastHour,
    problems,
    pops: pops.map(({ name, region, state, since, certificateExpires, fallback, report }) => ({
      name,
      region,
      state,
      since,
      certificateExpires,
      fallback,
      recent: recentOf(name),
      report: report ? reportRow(parts, report, sums(name)) : null,
    })),
    upcoming: [...ahead, ...preloads, ...reportedEvents(reports, now)]
      .sort((a, b) => a.at - b.at)
      .slice(0, ROWS_MAX),
    begun,
    unusedShare: unusedShare(reports),
    forecasts: {
      ...forecastErrors(forecastAccuracy, horizonMs, epochMs * demand.speed),
      hits: reports.reduce((sum, { forecastHits = 0 }) => sum + forecastHits, 0),
      stepMs: Math.round(epochMs * demand.speed),
      totals: totals.flatMap(scoredTotals),
    },
  };
}

function reportRow(parts: MonitorParts, report: PopReport, recent: PopReport['rates']): PopRow['report'] {
  const { version, startedAt, load, diskBytes, diskBudget, freeBytes, nearestMs, rates } = report;
  const perRequest = (sum: number) => (Number.isFinite(sum / recent.requests) ? sum / recent.requests : null);
  return {
    version,
    startedAt,
    load,
    diskBytes,
    diskBudget,
    freeBytes,
    nearestMs,
    requestsPerSecond: rates.requests,
    dnsPerSecond: rates.dnsQueries,
    waitMs: perRequest(recent.waitMs),
    hitRatio: perRequest(recent.hits),
    revalidatedRatio: perRequest(recent.revalidated),
    transfers: report.transfers.map((transfer) => ({
      ...transfer,
      ...keysOf(parts, transfer.key16),
      sources: transfer.sources.map((pop) => popName(parts, pop)),
    })),
  };
}

/** PoPs often share a TLS certificate, so only the earliest of equal events is kept. */
function reportedEvents(reports: readonly PopReport[], now: number): Overview['upcoming'] {
  const latestFirst = reports
    .flatMap(({ upcoming }) => upcoming.filter(({ at }) => at > now))
    .sort((a, b) => b.at - a.at);
  return [...new Map(latestFirst.map((event) => [event.what, event])).values()];
}

function unusedShare(reports: readonly PopReport[]): number | null {
  const copied = reports.reduce((sum, { copiedBytes }) => sum + copiedBytes, 0);
  const used = reports.reduce((sum, { usedBytes }) => sum + usedBytes, 0);
  return copied > 0 ? Math.max(0, 1 - used / copied) : null;
}
