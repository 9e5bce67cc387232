import { OtherClock } from '../../protocol/admin/monitoring/clock-check.ts';
import { SiteEvidence } from '../../protocol/admin/monitoring/site-evidence.ts';
import { SITES_MAX } from '../../protocol/cluster/charter/features.ts';
import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import type { ErrorCode } from '../../protocol/core/errors.ts';
import type { Clock } from '../../protocol/core/ports/clock.ts';
import type { Client } from './admission/client.ts';
import { type CountedRequest, isPrivate } from './admission/request.ts';
import type { Served } from './cache/observation.ts';
import type { Reply } from './cache/reply.ts';
import type { Source } from './cache/source.ts';
import type { RequestHead } from './messages/messages.ts';
import { parseDate } from './semantics/date.ts';
import { firstOf } from './semantics/fields.ts';

/** Maximum number of remembered host names. */
const HOSTS_MAX = 8 * SITES_MAX;
/** Shortest time between two looks at the Date of an origin, real ms. */
const DATE_MS = 1_000;
/** Refusals that only the request is to blame for. */
const OWN_FAULTS: ReadonlySet<ErrorCode> = new Set(['HTTP_MALFORMED', 'HTTP_TOO_LARGE', 'HTTP_LIMITED']);

/** A host name that has worked. */
export interface Host {
  readonly site: string;
  /** When a request for it was last refused because no site had it, monotonic ms. */
  refusedAt: number | undefined;
}

const isRead = (method: string | undefined): boolean => method === 'GET' || method === 'HEAD';
const isForwarded = ({ kind }: Source): boolean =>
  kind === 'miss' || kind === 'pass' || kind === 'revalidated';

/** Collects evidence of misconfigured sites and of a wrong clock from responses. Times are monotonic ms. */
export class SiteObserver {
  readonly sites = new BoundedMap<string, SiteEvidence>(2 * SITES_MAX);
  readonly hosts = new BoundedMap<string, Host>(HOSTS_MAX);
  readonly originClock: OtherClock;
  readonly #clock: Clock;
  #dateAt = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.originClock = new OtherClock(clock);
  }

  served({ prefixHash }: Client, { request, resolved }: CountedRequest, served: Served, now: number): void {
    const { status, source } = served;
    const { site, name, path } = resolved;
    const { action } = source;
    const isGood = status > 0 && status < 400;
    if (status === 0 || (!isGood && !isRead(request.method))) return;
    const evidence = this.#evidenceOf(site.id);
    if (isForwarded(source) && !source.error && !source.isCollapsed)
      evidence.answered(
        resolved.effectiveRules.settings.origin?.[0] ?? site.origin,
        status,
        path,
        prefixHash,
        now,
      );
    if (!isGood) {
      const rule = action?.kind === 'respond' ? action.rule : undefined;
      const isSelective = rule?.tests.some(({ kind }) => kind !== 'method');
      const cause = { status, rule: rule?.name, code: source.error, isSelective };
      evidence.failed({ ...cause, path, network: prefixHash, isForwarded: isForwarded(source) }, now);
      return;
    }
    if (this.hosts.get(name)?.site !== site.id) this.hosts.set(name, { site: site.id, refusedAt: undefined });
    if (source.kind === 'none' || !evidence.worked(path, prefixHash, isForwarded(source), now)) return;
    const isPersonal =
      request.hasAuthorization || isPrivate(resolved) || (!source.isReusable && request.isIdentified);
    if (isRead(request.method)) evidence.remember(path, isPersonal, now);
  }

  /** Records an error of this PoP for a site. */
  refused(
    { prefixHash }: Client,
    site: string,
    { method, url = '' }: Pick<RequestHead, 'method' | 'url'>,
    cause: { readonly status: number; readonly code: ErrorCode },
  ): void {
    if (cause.status < 400 || !isRead(method) || OWN_FAULTS.has(cause.code)) return;
    const failed = { ...cause, path: url, network: prefixHash, isForwarded: cause.status >= 500 };
    this.#evidenceOf(site).failed(failed, this.#clock.monotonic());
  }

  /** Records a request for a host that is in no site. */
  misdirected(name: string): void {
    const host = this.hosts.get(name);
    if (host) host.refusedAt = this.#clock.monotonic();
  }

  /** Reads the origin's time from a reply that has not been sent yet. */
  received({ source, fields }: Reply, now: number): void {
    const isOwnFetch = (source.kind === 'miss' || source.kind === 'pass') && !source.isCollapsed;
    // Skip a response with Age, because a cache between this PoP and the origin repeats an old date.
    if (now < this.#dateAt || !isOwnFetch || firstOf(fields, 'age') !== undefined) return;
    const date = parseDate(firstOf(fields, 'date') ?? '', this.#clock.now());
    if (date === undefined) return;
    this.#dateAt = now + DATE_MS;
    this.originClock.add(date);
  }

  #evidenceOf(site: string): SiteEvidence {
    return this.sites.getOrInsertComputed(site, () => new SiteEvidence());
  }
}
