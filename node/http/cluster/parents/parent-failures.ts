import { BoundedMap } from '../../../../protocol/core/bounded-map.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { isDenial, isRefusal, UNAVAILABLE } from '../../../../protocol/core/origin-statuses.ts';
import type { Clock } from '../../../../protocol/core/ports/clock.ts';
import { type Problem, problem } from '../../../../protocol/core/problems.ts';
import { ORIGIN_TIMES_MAX } from '../../../../protocol/replication/parent-messages.ts';
import type { RouteId } from '../../../../protocol/sites/routes.ts';

// A parent's failure need not be the origin's answer. If the origin's allow list lacks one PoP, or its rate limit has caught
// one, the children of that PoP would fail too. So a child asks directly, once. If that keeps succeeding, it skips the parent.

/** Direct successes in a row after which a parent is skipped, and for how long, real ms. */
const SKIP = { after: 3, ms: 60_000 };
/** Time after a failure of its own in which a child believes those of its parents, real ms. */
const OWN_FAILURE_MS = 10_000;

const isOverload = (status: number): boolean => status === 429 || UNAVAILABLE.has(status);

interface Standing {
  readonly route: RouteId;
  readonly pop: PopId;
  readonly successes: number;
  /** Monotonic ms. */
  readonly skippedUntil: number;
}

/** Finds the parents that an origin fails although it serves this PoP. */
export class ParentFailures {
  readonly #clock: Clock;
  readonly #ownFailedAt = new BoundedMap<RouteId, number>(ORIGIN_TIMES_MAX);
  readonly #parents = new BoundedMap<string, Standing>(ORIGIN_TIMES_MAX);

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Records the status of any direct request. */
  own(route: RouteId, status: number): void {
    if (isOverload(status)) this.#ownFailedAt.set(route, this.#clock.monotonic());
    else this.#ownFailedAt.delete(route);
  }

  /** Whether the origin may answer this PoP otherwise than a parent. An origin that fails all must not get twice the load. */
  isDoubted(route: RouteId, status: number): boolean {
    const failedAt = this.#ownFailedAt.get(route) ?? Number.NEGATIVE_INFINITY;
    return isDenial(status) || (isOverload(status) && this.#clock.monotonic() >= failedAt + OWN_FAILURE_MS);
  }

  /** Records the status of a direct request that has followed the failure of a parent. */
  compared(route: RouteId, pop: PopId, status: number): void {
    const known = this.#parents.get(route + pop);
    const successes = isRefusal(status) ? 0 : (known?.successes ?? 0) + 1;
    const skippedUntil =
      successes >= SKIP.after ? this.#clock.monotonic() + SKIP.ms : (known?.skippedUntil ?? 0);
    this.#parents.set(route + pop, { route, pop, successes: successes % SKIP.after, skippedUntil });
  }

  skips(route: RouteId, pop: PopId): boolean {
    return this.#clock.monotonic() < (this.#parents.get(route + pop)?.skippedUntil ?? 0);
  }

  problems(nameOf: (pop: PopId) => string | undefined, siteOf: (route: RouteId) => string): Problem[] {
    const skipped = [...this.#parents.values()].filter(({ route, pop }) => this.skips(route, pop));
    return skipped.map(({ route, pop }) => {
      const [name, site] = [nameOf(pop) ?? pop, siteOf(route)];
      const text = `${name} is skipped as a parent, because the origin of ${site} fails it and serves other PoPs`;
      return problem(
        'PARENT_SKIPPED',
        text,
        `check the allow list and the rate limit of the origin for ${name}`,
        site,
      );
    });
  }
}
