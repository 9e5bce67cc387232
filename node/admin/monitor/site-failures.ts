import type { CertificateState } from '../../../actors/services/certificates/renewer.ts';
import type { ObservedFailure } from '../../../protocol/admin/monitoring/site-evidence.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { type Problem, problem } from '../../../protocol/core/problems.ts';
import { type DeadEnd, deadEndOf } from '../../../protocol/sites/dead-ends.ts';
import type { Sites } from '../../../protocol/sites/sites.ts';
import type { SiteObserver } from '../../http/witness.ts';
import { counted } from '../../platform/terminal.ts';
import type { Entrances } from '../rehearsal/entrances.ts';
import { ChangeLog, type Charters, type RecordedChange } from './changes.ts';
import { type ClosedEntrance, ClosedEntrances } from './closed-entrances.ts';

/** A failure that begins within this time after a change is said to follow it, real ms. */
const FOLLOWS_MS = 10_000;
/** A removed host fails for this long after its last request, and at most for `REMOVED_MS` after its removal. */
const REFUSED_MS = 120_000;
const REMOVED_MS = 60 * 60_000;
/** Maximum number of failing sites that are problems of their own. A report has room for few. */
const NAMED_MAX = 4;

export interface SiteFailure extends ObservedFailure {
  readonly site: string;
  /** Set if the site has lost this host. */
  readonly host?: string;
  /** Set if clients fail in DNS or TLS. The status is then 0. */
  readonly entrance?: ClosedEntrance;
  /** The change that it follows. */
  readonly change: string | undefined;
}

export interface FailureParts {
  readonly clock: Clock;
  readonly edge: { readonly witness: Pick<SiteObserver, 'sites' | 'hosts'> };
  readonly operator: { readonly charters: Charters };
  readonly sites: Pick<Sites, 'ofHost'>;
  readonly entrances: Entrances;
  readonly certificates: { states(): readonly CertificateState[] };
}

/** Tells which sites fail for their clients at this PoP, since when, and since which change. */
export class SiteFailures {
  readonly changes: ChangeLog;
  readonly #parts: FailureParts;
  readonly #closed: ClosedEntrances;
  readonly #startedAt: number;
  readonly #deadEnds = new WeakMap<Site, DeadEnd | undefined>();
  #previous = new Map<string, SiteFailure>();

  constructor(parts: FailureParts) {
    this.#parts = parts;
    this.#startedAt = parts.clock.monotonic();
    const { charters } = parts.operator;
    this.changes = new ChangeLog(charters, parts.clock);
    this.#closed = new ClosedEntrances(parts.entrances, charters.current().sites, parts.clock);
    charters.watch(({ sites }) => this.#closed.follow(sites));
  }

  /** Returns the failures, by site. One that lasts keeps its start and its change, also after a further change. */
  list(): SiteFailure[] {
    const { sites } = this.#parts.operator.charters.current();
    // Beside other sites, a catch-all site often only rejects unknown hosts.
    const judged = sites.filter(({ hosts }) => sites.length === 1 || !hosts.includes('*'));
    const found = [
      ...this.#removedHosts(),
      ...sites.flatMap((site) => this.#byResponses(site.id) ?? []),
      ...judged.flatMap((site) => this.#byRule(site) ?? []),
      ...this.#byEntrance(),
    ];
    this.#previous = new Map(
      found.map((failure) => {
        const before = this.#previous.get(failure.site);
        const lasts =
          before &&
          before.status === failure.status &&
          before.rule === failure.rule &&
          before.entrance?.how === failure.entrance?.how;
        return [failure.site, lasts ? { ...failure, since: before.since, change: before.change } : failure];
      }),
    );
    return [...this.#previous.values()].sort((a, b) => (a.site < b.site ? -1 : 1));
  }

  problems(): Problem[] {
    const failures = this.list();
    const named = failures.length > NAMED_MAX + 1 ? failures.slice(0, NAMED_MAX) : failures;
    const problems = named.map((failure) => ({
      ...problem('SITE_FAILING', describeFailure(failure), remedyOf(failure), failure.site),
      since: this.unixTime(failure.since),
    }));
    if (named === failures) return problems;
    const what = `${counted(failures.length - named.length, 'more site')} fail`;
    return [...problems, problem('SITE_FAILING', what, 'list them with `presage sites`')];
  }

  /** Converts monotonic ms to Unix ms. */
  unixTime(at: number): number {
    const { clock } = this.#parts;
    return Math.max(0, Math.round(clock.now() - clock.monotonic() + at));
  }

  *#byEntrance(): Iterable<SiteFailure> {
    const { clock, edge, certificates } = this.#parts;
    const now = clock.monotonic();
    const failed = new Set<string>(certificates.states().flatMap(({ site, fault }) => (fault ? site : [])));
    const closed = this.#closed.list((site) => ({
      changedAt: this.changes.lastOf(site)?.at,
      goodAt: edge.witness.sites.get(site)?.goodAt ?? Number.NEGATIVE_INFINITY,
      hasFailedOrder: failed.has(site),
    }));
    for (const [site, entrance] of closed) {
      const last = this.changes.lastOf(site);
      const change = last && now - last.at < REFUSED_MS ? last : undefined;
      yield { site, status: 0, entrance, since: change?.at ?? now, change: change?.name };
    }
  }

  #byRule(site: Site): SiteFailure | undefined {
    if (!this.#deadEnds.has(site)) this.#deadEnds.set(site, deadEndOf(site));
    const deadEnd = this.#deadEnds.get(site);
    const change = deadEnd && this.changes.lastOf(site.id);
    return (
      deadEnd && { ...deadEnd, site: site.id, since: change?.at ?? this.#startedAt, change: change?.name }
    );
  }

  #byResponses(site: string): SiteFailure | undefined {
    const { clock, edge } = this.#parts;
    const evidence = edge.witness.sites.get(site);
    const failure = evidence?.failure(
      this.changes.lastOf(site)?.at,
      clock.monotonic(),
      this.changes.movedAt.get(site),
    );
    if (!evidence || !failure) return undefined;
    const follows = ({ at }: RecordedChange) =>
      failure.rule !== undefined || failure.since - at < FOLLOWS_MS || evidence.originGoodAt < at;
    const change = this.changes.lastOf(site, failure.since);
    return { ...failure, site, change: change && follows(change) ? change.name : undefined };
  }

  *#removedHosts(): Iterable<SiteFailure> {
    const { clock, edge, sites } = this.#parts;
    const now = clock.monotonic();
    for (const [host, { site, refusedAt }] of edge.witness.hosts) {
      if (refusedAt === undefined || now - refusedAt > REFUSED_MS || sites.ofHost(host)) continue;
      const change = this.changes.lastOf(site, refusedAt);
      if (change && now - change.at < REMOVED_MS)
        yield { site, host, status: 421, since: change.at, change: change.name };
    }
  }
}

/** Says how a site fails. It has no time and no figure, so that PoPs share a row of the dashboard. */
export function describeFailure({ site, status, rule, code, host, entrance, change }: SiteFailure): string {
  let how = entrance?.how ?? `${status} from its origin`;
  if (host !== undefined) how = `${status} for the removed host ${host}`;
  else if (rule !== undefined) how = `${status < 400 ? 'a redirect loop' : status} from the rule ${rule}`;
  else if (code !== undefined) how = `${status} (${code})`;
  return `the site ${site} fails with ${how}${change === undefined ? '' : `, since ${change}`}`;
}

export const blamesOrigin = ({ rule, code = 'ORIGIN_', host, entrance }: SiteFailure): boolean =>
  (rule ?? host ?? entrance) === undefined && code.startsWith('ORIGIN_');

function remedyOf({ rule, code, host, entrance, change }: SiteFailure): string {
  if (entrance) return entrance.remedy;
  if (host !== undefined)
    return 'take the change back, or point the name elsewhere; this message ends an hour after the change';
  if (rule !== undefined) return 'correct the rule; to close a site on purpose, respond with 410';
  const check = code?.startsWith('HTTP_')
    ? `look up ${code} in docs/reference/errors.md`
    : 'check the origin with `presage doctor`; `staleIfError` lets the site serve expired responses meanwhile';
  return change === undefined ? check : `take the change back, or ${check}`;
}
