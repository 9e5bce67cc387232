/** Maximum time that an unused replica is assumed to stay stored, s. */
const STAY_MAX_S = 72 * 3_600;
/** Minimum time over which the filling of an empty store is averaged, s. The first requests of a PoP are all misses. */
const FILLING_MIN_S = 600;
/** Weight of the newest eviction in the moving averages. */
const STEP = 0.02;
/** Share of the usual utility of evicted replicas below which a replica does not last. Eviction only takes samples. */
const LASTING_SHARE = 0.5;
/** Time that a PoP gives its first proactive replicas to be used, s: all hours of a day. */
const MAX_WAIT_S = 86_400;

/** Estimates how long the store of a PoP keeps a replica that no client requests. Times are in seconds. */
export class Retention {
  /** Mean time for which replicas stayed unused before they were evicted; 0 before the first eviction. */
  stay = 0;
  readonly #storage: number;
  /** Size of the resources that clients have requested here, and the times of the first and the last request. */
  #requestedBytes = 0;
  #firstRequestAt: number | undefined;
  #lastRequestAt = 0;
  /** Geometric mean of the utility of evicted replicas. */
  #evictedUtility = 0;
  #evictedAt = Number.NEGATIVE_INFINITY;

  constructor(storage: number) {
    this.#storage = storage;
  }

  /** Whether the store has evicted nothing and will not fill within a day, so that a replica displaces no other. */
  get hasRoom(): boolean {
    return this.stay === 0 && this.stayOfReplica(this.#lastRequestAt) >= MAX_WAIT_S;
  }

  /** Whether the PoP has watched its clients for less time than it would give a replica. */
  get isYoung(): boolean {
    const now = this.#lastRequestAt;
    return now - (this.#firstRequestAt ?? now) < Math.min(MAX_WAIT_S, this.stayOfReplica(now));
  }

  /** Records a request. `newBytes` is the size of its resource if that is new here. */
  requested(newBytes: number, now: number): void {
    this.#firstRequestAt ??= now;
    this.#lastRequestAt = now;
    this.#requestedBytes += newBytes;
  }

  evicted(unusedS: number, utility: number, now: number): void {
    this.stay += (unusedS - this.stay) * (this.stay > 0 ? STEP : 1);
    this.#evictedUtility = (this.#evictedUtility || utility) ** (1 - STEP) * utility ** STEP;
    this.#evictedAt = now;
  }

  /** Returns the utility below which a replica is soon evicted; 0 while the store has room. */
  lastingUtility(now: number): number {
    const isFull = now - this.#evictedAt < Math.max(FILLING_MIN_S, this.stay);
    return isFull ? LASTING_SHARE * this.#evictedUtility : 0;
  }

  /**
   * Returns how long a proactive replica would stay. Until the first eviction, that is the time in which the requests
   * of clients would fill the storage. If all proactive replicas seemed to stay for days, a single request anywhere
   * would justify one.
   */
  stayOfReplica(now: number): number {
    if (this.stay > 0) return Math.min(STAY_MAX_S, this.stay);
    const share = this.#requestedBytes / this.#storage;
    if (share === 0) return STAY_MAX_S;
    return Math.min(STAY_MAX_S, Math.max(FILLING_MIN_S, now - (this.#firstRequestAt ?? now)) / share);
  }

  /** See `Utility.setBack`. */
  setBack(now: number): void {
    this.#firstRequestAt &&= Math.min(this.#firstRequestAt, now);
    this.#evictedAt = Math.min(this.#evictedAt, now);
  }
}
