import { BoundedMap } from '../core/bounded-map.ts';

/** Time for which a resource counts as rising after a report, s. Summaries tell of it soon afterwards. */
const RISING_S = 10;
/** Factor by which each report decays the earlier ones of its PoP. */
const FADE = 0.98;
/** Reports without any effect with which each PoP starts, so that one coincidence causes no replication. */
const PRIOR = 3;
/** Maximum number of requests that count for one report. Otherwise one hit would speak for many failures. */
const REQUESTS_MAX = 4;
const RESOURCES_MAX = 4_096;
/** Maximum number of resources that wait to be reported. */
const RISEN_MAX = 32;
/** Number of this PoP as a reporter. */
const HERE = 0;
const NONE: readonly Report[] = [];

/** What happened here after the reports of one PoP, as decayed sums. */
interface Following {
  reports: number;
  followed: number;
  requests: number;
}

interface Report {
  readonly following: Following;
  readonly until: number;
  requests: number;
}

/**
 * Learns where a crowd comes from. PoPs report new resources that several clients want within seconds, and each PoP
 * counts how often its own clients followed the reports of each other one. Resources and PoPs are numbered; times are s.
 */
export class Trends {
  readonly #followings = new Map<number, Following>();
  readonly #reports = new BoundedMap<number, readonly Report[]>(RESOURCES_MAX);
  /** When a client last requested each resource that is new here. */
  readonly #visitedAt = new BoundedMap<number, number>(RESOURCES_MAX);
  readonly #risen: number[] = [];

  /**
   * Records that a further client has requested a resource that is new here, after those `before`. It rises if it was
   * just requested, or if the client belongs to a crowd, whose other members will want it too.
   */
  visited(resource: number, before: readonly number[], now: number): void {
    const isRepeated = now - (this.#visitedAt.get(resource) ?? Number.NEGATIVE_INFINITY) < RISING_S;
    this.#visitedAt.set(resource, now);
    const hasCrowd = (one: number) => this.#open(one, now).some(({ requests }) => requests > 0);
    if (!isRepeated && !before.some(hasCrowd)) return;
    if (this.#risen.length < RISEN_MAX && this.add(resource, HERE, now)) this.#risen.push(resource);
  }

  /** Returns what has begun to rise at this PoP since the last call. */
  takeRisen(): number[] {
    return this.#risen.splice(0);
  }

  /** Returns the chance that a client of this PoP will soon want what rises at another one. */
  chance(reporter: number): number {
    const { followed = 0, reports = 0 } = this.#followings.get(reporter) ?? {};
    return followed / (reports + PRIOR);
  }

  /** Records that a resource rises at a PoP. Returns false if that is known. */
  add(resource: number, reporter: number, now: number): boolean {
    const following = this.#followings.get(reporter) ?? { reports: 0, followed: 0, requests: 0 };
    const open = this.#open(resource, now);
    if (open.some((report) => report.following === following)) return false;
    following.reports = FADE * following.reports + 1;
    following.followed *= FADE;
    following.requests *= FADE;
    this.#followings.set(reporter, following);
    this.#reports.set(resource, [...open, { following, until: now + RISING_S, requests: 0 }]);
    return true;
  }

  /** Counts requests of clients here for the reports that announced them. */
  requested(resource: number, requests: number, now: number): void {
    for (const report of this.#open(resource, now)) {
      const counted = Math.min(requests, REQUESTS_MAX - report.requests);
      if (report.requests === 0) report.following.followed += 1;
      report.following.requests += counted;
      report.requests += counted;
    }
  }

  /** Returns the requests per second that the reports of a resource promise here. */
  rate(resource: number, now: number): number {
    let requests = 0;
    for (const { following } of this.#open(resource, now))
      requests = Math.max(requests, following.requests / (following.reports + PRIOR));
    return requests / RISING_S;
  }

  forget(resource: number): void {
    this.#reports.delete(resource);
    this.#visitedAt.delete(resource);
  }

  #open(resource: number, now: number): readonly Report[] {
    const reports = this.#reports.get(resource);
    return reports ? reports.filter(({ until }) => now < until) : NONE;
  }
}
