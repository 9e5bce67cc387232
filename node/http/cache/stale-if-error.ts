import { isFailure } from '../../../protocol/core/origin-statuses.ts';
import type { DemandClock } from '../../../protocol/core/ports/clock.ts';
import type { ReplicaIndex } from '../../../protocol/core/replica.ts';
import { fileKeyOf } from '../../../protocol/core/slices.ts';
import { mayExpire } from '../../../protocol/sites/url-tokens.ts';
import { hasPersonalCookies, unkeyedNames } from '../semantics/variants.ts';
import type { RequestLines } from '../semantics/vary.ts';
import type { StoredResponse } from './stored-response.ts';

// Serving stale on error, like `proxy_cache_use_stale` in nginx. An expired page is usually better than a 502, but an
// outage must not bring back content that was purged or withdrawn.
//
// A page with `max-age=60` expired five minutes ago, and the origin answers 503. Clients get the page if five minutes
// are within its limit. That comes from `stale-if-error` or a rule, or else from the default of the PoP.
//
// - The default does not apply to a response that forbids stale use, as with `must-revalidate`.
// - Nor does it apply to a URL that seems to have a token or a time, because such a link may have expired.
// - Nor does it apply to a URL with any other query, unless a rule gave it its lifetime.
// - Nor does it apply to a response that a peer has sent after its expiry. The origin may have withdrawn it since.
// - A purged response is never served stale on error, and neither is a stored server error.
// - An expired response is dropped once the origin has deleted it or made it private (`fills/withdrawals.ts`).

interface StaleIfErrorDeps {
  readonly index: Pick<ReplicaIndex, 'validity'>;
  readonly demand: DemandClock;
}

/** Decides which stored responses are served while the origin fails (RFC 5861 §4, RFC 9111 §4.2.4). */
export class StaleIfErrorPolicy {
  /** Limit for responses that have none from the origin or a rule, demand seconds. */
  defaultSeconds: number;
  readonly #deps: StaleIfErrorDeps;

  constructor(deps: StaleIfErrorDeps, defaultSeconds: number) {
    this.defaultSeconds = defaultSeconds;
    this.#deps = deps;
  }

  /** Whether a response may be served now if the origin fails: to the request with these `lines`, or to any. */
  allows(stored: StoredResponse | undefined, lines?: RequestLines): boolean {
    if (!stored || stored.isUnconfirmed || this.#deps.index.validity(stored.replica) !== 'valid')
      return false;
    // An old error is no better than the present one.
    if (isFailure(stored.status)) return false;
    // Such a response is never a hit, so nothing shows that it is right for a client with cookies or an API key.
    const isOnlyRevalidated = stored.lifetimeMs === 0 && stored.limits.ifError === undefined;
    if (
      isOnlyRevalidated &&
      lines &&
      !stored.isParticular &&
      (hasPersonalCookies(lines, stored.names) || unkeyedNames(lines, stored).length > 0)
    )
      return false;
    const seconds = this.limitOf(stored);
    return seconds !== undefined && stored.stalenessMs(this.#deps.demand.now()) <= seconds * 1000;
  }

  /** Returns for how long after its expiry a response may be served, seconds, or `undefined` if it forbids that. */
  limitOf(stored: StoredResponse): number | undefined {
    const { limits, replica } = stored;
    if (limits.ifError !== undefined || limits.forbidden) return limits.ifError;
    const { provenance } = replica;
    const cameStale = provenance?.signature && !stored.fresh(this.#deps.demand.at(provenance.acceptedAt));
    const mayHaveToken =
      (replica.key.includes('?') && stored.rule === undefined) || mayExpire(fileKeyOf(replica.key));
    return cameStale || mayHaveToken ? undefined : this.defaultSeconds;
  }
}
