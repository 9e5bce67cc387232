import { BoundedMap } from '../core/bounded-map.ts';
import { addCount } from '../core/maps.ts';

// Counts of requests know nothing of a file that is wanted every evening, or of an article that a signal has just named.
// Where the forecast expects much more than they do, it counts in full, as long as such forecasts come true.
//
// At 16:00, the forecast expects 30 requests within two hours for a file that was last requested yesterday. That opens a
// *claim*. A request at 18:00 confirms it; without one, it fails after the horizon. The *credit* of a class of claims is
// the number that were confirmed, divided by the number that the forecasts promised.
//
// - A claim is judged whether its file was replicated or not, so lost credit returns without costing bytes.
// - An open claim does not count. The files of a peak are claimed together, long before their first request.
// - A claim knows its *obstacle*: why its file is not in place.

/** Half-life of an outcome, s. A holiday must not outweigh the days before it. */
const HALF_LIFE_S = 7 * 86_400;
/** Confirmed claims with which each class starts. */
const PRIOR = 1;
/** Time for which a claim stays open, in horizons. A peak enters the forecast a whole horizon before it begins. */
export const OPEN_HORIZONS = 1.5;
/** Factor by which the forecast must rise before an evicted file is replicated again. */
const RISE = 2;
/** Interval at which a stored file is checked while its claim is open, s. */
const CHECK_S = 300;
const CLAIMS_MAX = 32_768;
const CLASSES_MAX = 4_096;

export const OBSTACLES = [
  'not-a-target',
  'unlikely',
  'too-large',
  'not-worth-its-bytes',
  'no-room',
  'purged',
  'queued',
  'name-unknown',
  'not-storable',
  'failed',
] as const;
export type Obstacle = (typeof OBSTACLES)[number];

interface Claim {
  dueAt: number;
  checkedAt: number;
  group: number;
  /** The highest number of requests that a forecast has expected within its horizon. */
  requests: number;
  /** `requests` when the file had its turn in the store; 0 if it has not. */
  spentWith: number;
  obstacle?: Obstacle | undefined;
}

/** Measures how far forecasts come true that go beyond the counts. Resources and classes are numbered; times are s. */
export class ForecastCredit {
  /** The claims that have ended without their file, by their last obstacle. */
  readonly unmet = new Map<Obstacle, number>();
  readonly #claims = new BoundedMap<number, Claim>(CLAIMS_MAX);
  readonly #classes = new BoundedMap<number, { promised: number; confirmed: number }>(CLASSES_MAX);
  #fadedAt = 0;

  /** Opens or raises a claim in the class `group`. Returns whether it is time to check a stored file. */
  claim(resource: number, group: number, requests: number, horizonS: number, now: number): boolean {
    const dueAt = now + OPEN_HORIZONS * horizonS;
    const known = this.#claims.get(resource);
    if (!known) this.#claims.set(resource, { dueAt, checkedAt: now, group, requests, spentWith: 0 });
    // In another class, it is a new promise, with all of its time.
    else if (requests > known.requests)
      Object.assign(known, { requests }, group !== known.group && { group, dueAt });
    if (known && Math.abs(now - known.checkedAt) < CHECK_S) return false;
    if (known) known.checkedAt = now;
    return true;
  }

  /** Returns the credit of a resource's claim, 0 … 1; 0 without a claim. */
  of(resource: number): number {
    const claim = this.#claims.get(resource);
    if (!claim) return 0;
    const { promised = 0, confirmed = 0 } = this.#classes.get(claim.group) ?? {};
    return Math.min(1, (confirmed + PRIOR) / (promised + PRIOR));
  }

  /** The credit of all classes together. */
  get overall(): number {
    const sum = (name: 'promised' | 'confirmed') =>
      [...this.#classes.values()].reduce((all, sums) => all + sums[name], PRIOR);
    return Math.min(1, sum('confirmed') / sum('promised'));
  }

  /** Whether a resource has a claim for which it has not had its turn. */
  isOpen(resource: number): boolean {
    const claim = this.#claims.get(resource);
    return claim !== undefined && claim.requests >= RISE * claim.spentWith;
  }

  /** Records whether a file has had its turn, so that a full store does not fetch and evict it in each epoch. */
  spent(resource: number, isSpent = true): void {
    const claim = this.#claims.get(resource);
    if (claim) claim.spentWith = isSpent ? claim.requests : 0;
  }

  obstacleOf(resource: number): Obstacle | undefined {
    return this.#claims.get(resource)?.obstacle;
  }

  /** Records why the file of a claim is not in place, or that it is. */
  blocked(resource: number, obstacle: Obstacle | undefined): void {
    const claim = this.#claims.get(resource);
    if (claim) claim.obstacle = obstacle;
  }

  requested(resource: number): void {
    this.#close(resource, 1);
  }

  /** Fails the claims that are due. */
  expire(now: number): void {
    const decay = 2 ** (Math.min(0, this.#fadedAt - now) / HALF_LIFE_S);
    this.#fadedAt = now;
    for (const sums of this.#classes.values()) {
      sums.promised *= decay;
      sums.confirmed *= decay;
    }
    for (const [resource, { dueAt }] of this.#claims) if (dueAt <= now) this.#close(resource, 0);
  }

  forget(resource: number): void {
    this.#claims.delete(resource);
  }

  #close(resource: number, outcome: 0 | 1): void {
    const claim = this.#claims.get(resource);
    if (!claim) return;
    this.#claims.delete(resource);
    if (claim.obstacle) addCount(this.unmet, claim.obstacle, 1);
    const { promised = 0, confirmed = 0 } = this.#classes.get(claim.group) ?? {};
    this.#classes.set(claim.group, {
      promised: promised + 1 - Math.exp(-claim.requests),
      confirmed: confirmed + outcome,
    });
  }
}
