import { isOutage, PROBLEMS } from '../../../protocol/core/problems.ts';
import { CANNOT_FOLLOW } from '../../p2p/network/incompatibility.ts';
import { counted, decimal, span } from '../../platform/terminal.ts';
import { listed } from '../../platform/wording.ts';
import type { Overview, OverviewProblem } from '../rpc/methods/overview.ts';
import { type FailingSite, failingSitesOf, failureLines, NO_SITE_FAILS } from '../rpc/results/clients.ts';
import type { ClusterHealth } from '../rpc/results/cluster-health.ts';
import type { MonitoredPopState } from './pops.ts';

const MINUTE_MS = 60_000;
/** Time in which all PoPs connect to one that has returned, and report that, real ms. */
const RETURN_MS = 20_000;
/** Time for which `status` mentions such a return, real ms. */
const MENTIONED_MS = 10 * MINUTE_MS;

/** Returns one row per cause, the most serious first. `self` is the name of this PoP. */
export function clusterProblems(
  pops: readonly MonitoredPopState[],
  self: string,
  now: number,
): OverviewProblem[] {
  const lost = pops.filter(({ state }) => state === 'lost');
  const running = pops.filter(({ isUp }) => isUp);
  const reported = running.flatMap(
    ({ name, report }) => report?.problems.map((one) => ({ ...one, name })) ?? [],
  );
  const incompatible = running.filter(({ incompatibility }) => incompatibility !== undefined);
  // This PoP knows its own links best. A report may also be older than the return of the PoP that it misses.
  const isSettled = (name: string) =>
    running.some((pop) => pop.name === name && Math.abs(now - pop.since) > RETURN_MS);
  const causes = reported.filter(
    ({ code, subject, name: reporter }) =>
      code !== 'SITE_FAILING' &&
      !(code === 'PEER_UNREACHABLE' && ([reporter, subject].includes(self) || !isSettled(subject))) &&
      !(PROBLEMS[code].followsLoss && lost.length > 0) &&
      !(code === 'PEER_LEFT_BEHIND' && incompatible.some(({ name }) => name === subject)),
  );
  const awaited = new Set(running.flatMap(({ report }) => report?.awaited ?? []));
  const quorum = reported.some(({ code }) => code === 'NO_QUORUM')
    ? ['Too few PoPs are left to agree on forecasts.']
    : [];
  const losses = lost.map((pop) =>
    loss(pop, awaited.has(pop.id) ? ['Purges wait for it.', ...quorum] : quorum),
  );
  // A row has one sentence, so PoPs share it only if all details are equal.
  const warnings = (some: typeof causes) =>
    [...Map.groupBy(some, ({ what }) => what).values()].map((group): OverviewProblem => {
      const { what, since, effect, remedy } = group.reduce((a, b) => (b.since < a.since ? b : a));
      const names = group.map(({ name }) => name);
      return { severity: 'warning', pops: names, what: `${listed(names)}: ${what}`, since, effect, remedy };
    });
  return [
    ...failingSites(pops, now).map((failing) => failure(failing, pops.length)),
    // Other PoPs stand in for a lost one, but nothing stands in for an origin.
    ...warnings(causes.filter(isOutage)),
    ...(isIsolated(pops) ? [isolation(lost, self, quorum)] : losses),
    ...incompatible.map(leftBehind),
    ...warnings(causes.filter((cause) => !isOutage(cause))),
    ...running.filter((pop) => pop.isSilent && !incompatible.includes(pop)).map(silence),
    ...pops.filter(({ isIndirect }) => isIndirect).map((pop) => brokenLink(pop, self)),
    ...pops.filter(({ state }) => state === 'drained').map((pop) => maintenance(pop, now)),
  ];
}

const failingSites = (pops: readonly MonitoredPopState[], now: number): FailingSite[] =>
  failingSitesOf(
    pops.flatMap(({ name, isUp, report }) => (isUp && report ? [{ name, problems: report.problems }] : [])),
    now,
  );

const failure = ({ site, what, remedy, since, pops }: FailingSite, all: number): OverviewProblem => ({
  severity: 'failing',
  ...(site !== '' && { site }),
  pops,
  what,
  since,
  effect: `Clients get errors at ${pops.length === all && all > 2 ? `all ${all} PoPs` : listed(pops)}.`,
  remedy,
});

/** If all other PoPs seem lost, the fault is more likely here. */
const isIsolated = (pops: readonly MonitoredPopState[]): boolean =>
  pops.filter(({ isUp }) => isUp).length === 1 && pops.filter(({ state }) => state === 'lost').length > 1;

const isolation = (
  lost: readonly MonitoredPopState[],
  self: string,
  consequences: readonly string[],
): OverviewProblem => ({
  severity: 'lost',
  pops: [self, ...lost.map(({ name }) => name)],
  what: `${self} reaches no other PoP`,
  since: Math.max(...lost.map(({ since }) => since)),
  effect: ['It receives no purges and no replicas.', ...consequences].join(' '),
  remedy: `Check the network and the clock of ${self}. Another PoP can show whether the rest of the cluster is well.`,
});

const withoutDns = (next: string): string =>
  `No PoP has had a DNS query within an hour, so only your own routing can send its clients to ${next}.`;

function loss(
  { name, region, since, fallback }: MonitoredPopState,
  consequences: readonly string[],
): OverviewProblem {
  const delay = fallback?.extraMs ? ` and wait ${fallback.extraMs} ms longer` : '';
  const detour = fallback
    ? fallback.byDns === false
      ? withoutDns(fallback.name)
      : `Clients in ${region} go to ${fallback.name}${delay}.`
    : 'No other PoP is in service.';
  return {
    severity: 'lost',
    pops: [name],
    what: `${name} does not respond`,
    since,
    effect: [detour, ...consequences].join(' '),
    remedy: `Check the machine, its network and its clock. When ${name} is back, it catches up by itself.`,
  };
}

const leftBehind = ({ name, since, incompatibility }: MonitoredPopState): OverviewProblem => ({
  severity: 'warning',
  pops: [name],
  what: `${name} ${CANNOT_FOLLOW}`,
  since,
  effect: `DNS leaves it out, because ${incompatibility}. Clients that reach it otherwise may get outdated responses.`,
  remedy: 'Upgrade the older PoP, or stop it.',
});

const silence = ({ name, since }: MonitoredPopState): OverviewProblem => ({
  severity: 'warning',
  pops: [name],
  what: `${name} is connected, but sends no reports`,
  since,
  effect: 'Its state is unknown.',
  remedy: 'Run `presage status` there, and check its disk and its load.',
});

const brokenLink = ({ name, since }: MonitoredPopState, self: string): OverviewProblem => ({
  severity: 'warning',
  pops: [name],
  what: `${self} has no connection to ${name}`,
  since,
  effect: `Other PoPs reach ${name}, but these two exchange no replicas.`,
  remedy: 'Check the firewall and the route between them.',
});

function maintenance({ name, since, drain, isUp, report }: MonitoredPopState, now: number): OverviewProblem {
  const reason = drain?.reason ? `Reason: “${drain.reason}”. ` : '';
  const rate = report?.rates.requests;
  const left = rate ? `${decimal(rate)} requests per second are left.` : 'It reports no requests.';
  return {
    severity: 'planned',
    pops: [name],
    what: `${name} is drained`,
    since,
    effect: reason + (isUp ? left : 'It does not respond.'),
    remedy: drain?.until
      ? `Nothing to do. The drain ends in ${span(MINUTE_MS * Math.ceil((drain.until - now) / MINUTE_MS))}.`
      : 'Undrain it when the work is done.',
  };
}

/** Answers in a few short sentences whether clients are served, and whether everything else is all right. */
export function headlineOf(
  pops: readonly MonitoredPopState[],
  problems: readonly OverviewProblem[],
  now: number,
): Overview['headline'] {
  const [first] = problems;
  const before = lastEvent(pops, now);
  const failing = failureLines(failingSites(pops, now), pops.length > 1, now);
  if (failing) return { ...failing, before };
  if (!first) {
    const well = pops.length > 1 ? `All ${pops.length} PoPs are well.` : `${pops[0]?.name} is well.`;
    return { problem: '', effect: `${NO_SITE_FAILS} ${well}`, before };
  }
  if (first.severity === 'warning' || isIsolated(pops)) {
    const more = problems.length > 1 ? ` See also ${counted(problems.length - 1, 'more row')} below.` : '';
    // These leave open what clients get.
    const isOpen = pops.some(({ report }) =>
      report?.problems.some((one) => one.code === 'NO_SITE' || isOutage(one)),
    );
    const effect = `${isOpen || isIsolated(pops) ? '' : NO_SITE_FAILS}${more}`.trim();
    // The TLS handshake between PoPs fails if their clocks differ by more than an hour.
    const clock =
      isIsolated(pops) &&
      pops.find(({ isUp }) => isUp)?.report?.problems.find(({ code }) => code === 'CLOCK_WRONG');
    return { problem: `${first.what}${clock ? `, and ${clock.what}` : ''}.`, effect, before };
  }
  const state = first.severity === 'lost' ? 'lost' : 'drained';
  const absent = pops.filter((pop) => pop.state === state);
  const next = absent.flatMap(({ fallback }) => fallback?.name ?? []);
  const [is, its] = absent.length === 1 ? ['is', 'Its'] : ['are', 'Their'];
  return {
    problem: `${listed(absent.map(({ name }) => name))} ${is} ${state}.`,
    effect:
      next.length > 0
        ? absent[0]?.fallback?.byDns === false
          ? withoutDns(listed(next))
          : `${its} clients now reach ${listed(next)}.`
        : 'No other PoP is in service.',
    before,
  };
}

/** Returns the PoPs that were away a short while ago. */
export const recentReturns = (pops: readonly MonitoredPopState[], now: number): ClusterHealth['returns'] =>
  pops.flatMap(({ name, isUp, lastOutage }) =>
    isUp && lastOutage && Math.abs(now - lastOutage.to) < MENTIONED_MS
      ? [{ name, at: Math.floor(lastOutage.to) }]
      : [],
  );

function lastEvent(pops: readonly MonitoredPopState[], now: number): string {
  const [last] = pops
    .flatMap(({ name, lastOutage }) => (lastOutage ? [{ name, ...lastOutage }] : []))
    .sort((a, b) => b.to - a.to);
  if (last)
    return `${span(now - last.to)} ago, ${last.name} came back after ${last.isAtMost ? 'at most ' : ''}${span(last.to - last.from)}.`;
  return `Records began ${span(now - Math.min(...pops.map(({ since }) => since)))} ago.`;
}
