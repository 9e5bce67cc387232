import { isFailure } from '../../../protocol/core/origin-statuses.ts';
import type { DemandClock } from '../../../protocol/core/ports/clock.ts';
import type { ReplicaIndex } from '../../../protocol/core/replica.ts';
import { hasPersonalCookies } from '../semantics/variants.ts';
import type { RequestLines } from '../semantics/vary.ts';
import type { StoredResponse } from './stored-response.ts';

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
    // Such a response is never a hit, so nothing shows that it is right for a client with cookies.
    const isOnlyRevalidated = stored.lifetimeMs === 0 && stored.limits.ifError === undefined;
    if (isOnlyRevalidated && lines && hasPersonalCookies(lines, stored.names)) return false;
    const seconds = this.limitOf(stored);
    return seconds !== undefined && stored.stalenessMs(this.#deps.demand.now()) <= seconds * 1000;
  }

  /** Returns for how long after its expiry a response may be served, seconds, or `undefined` if it forbids that. */
  limitOf({ limits }: StoredResponse): number | undefined {
    return limits.ifError ?? (limits.forbidden ? undefined : this.defaultSeconds);
  }
}
