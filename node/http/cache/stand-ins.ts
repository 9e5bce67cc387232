import { BoundedMap } from '../../../protocol/bounded-map.ts';
import type { Key16 } from '../../../protocol/ids.ts';
import { isFailure } from '../../../protocol/origin-statuses.ts';
import type { DemandClock } from '../../../protocol/ports/clock.ts';
import type { Replica, ReplicaIndex } from '../../../protocol/replica.ts';
import type { RequestLines } from '../semantics/vary.ts';
import type { StoredResponse } from './stored-response.ts';

/** Maximum number of responses without a lifetime that are remembered as suitable for guests. */
const FOR_GUESTS_MAX = 65_536;

interface StandInDeps {
  readonly index: Pick<ReplicaIndex, 'validity'>;
  readonly demand: DemandClock;
}

/** Decides which stored responses are served while the origin fails (RFC 5861 §4, RFC 9111 §4.2.4). */
export class StandIns {
  /** Limit for responses that have none from the origin or a rule, demand seconds. */
  defaultSeconds: number;
  readonly #deps: StandInDeps;
  readonly #forGuests = new BoundedMap<Key16, Replica['content']>(FOR_GUESTS_MAX);

  constructor(deps: StandInDeps, defaultSeconds: number) {
    this.defaultSeconds = defaultSeconds;
    this.#deps = deps;
  }

  /** Whether a response may be served now if the origin fails. */
  allows(stored: StoredResponse | undefined): boolean {
    if (!stored || stored.doubt === 'page' || this.#deps.index.validity(stored.replica) !== 'valid')
      return false;
    // An old error is no better than the present one.
    if (isFailure(stored.status)) return false;
    const { key16, content } = stored.replica;
    if (stored.mayBePersonal && this.#forGuests.get(key16) !== content) return false;
    const seconds = this.limitOf(stored);
    return seconds !== undefined && stored.stalenessMs(this.#deps.demand.now()) <= seconds * 1000;
  }

  /** Returns for how long after its expiry a response may be served, seconds, or `undefined` if it forbids that. */
  limitOf({ limits }: StoredResponse): number | undefined {
    return limits.ifError ?? (limits.forbidden ? undefined : this.defaultSeconds);
  }

  /** Records that the origin has sent or confirmed a response without a lifetime. One for a guest suits all clients. */
  confirmed(replica: Replica | undefined, request: { lines: RequestLines; hasAuthorization: boolean }): void {
    if (replica && !request.hasAuthorization && request.lines('cookie').length === 0)
      this.#forGuests.set(replica.key16, replica.content);
  }
}
