import { BoundedMap } from '../core/bounded-map.ts';

// Counts of requests know nothing of a file that is wanted every evening, or of an article that a signal has just named.
// There the forecast is the only evidence, so it counts in full, as long as such forecasts come true.
//
// At 16:00, the forecast expects 30 requests within two hours for a file that was last requested yesterday. That opens a
// *claim*. A request at 18:00 confirms it; without one, it fails after the horizon. The *credit* of a class of claims is
// the number that were confirmed, divided by the number that the forecasts promised.
//
// - A claim is judged whether its file was replicated or not, so lost credit returns without costing bytes.
// - An open claim does not count. The files of a peak are claimed together, long before their first request.

/** Half-life of an outcome, s. One day of wrong forecasts outweighs all right days before it. */
const HALF_LIFE_S = 43_200;
/** Confirmed claims with which each class starts. */
const PRIOR = 1;
/** Time for which a claim stays open, in horizons. A peak enters the forecast a whole horizon before it begins. */
const OPEN_HORIZONS = 1.5;
/** Factor by which the forecast must rise before an evicted file is replicated again. */
const RISE = 2;
const CLAIMS_MAX = 32_768;
const CLASSES_MAX = 4_096;

interface Claim {
  readonly dueAt: number;
  group: number;
  /** The highest number of requests that a forecast has expected within its horizon. */
  requests: number;
  /** `requests` when the file was evicted; 0 if it was not. */
  evictedWith: number;
}

/** Measures how far forecasts for files without recent requests come true. Resources and classes are numbered; times are s. */
export class ForecastCredit {
  readonly #claims = new BoundedMap<number, Claim>(CLAIMS_MAX);
  readonly #classes = new BoundedMap<number, { promised: number; confirmed: number }>(CLASSES_MAX);
  #fadedAt = 0;

  /** Opens or raises a claim in the class `group`. Returns whether it is new. */
  claim(resource: number, group: number, requests: number, horizonS: number, now: number): boolean {
    const known = this.#claims.get(resource);
    if (!known)
      this.#claims.set(resource, { dueAt: now + OPEN_HORIZONS * horizonS, group, requests, evictedWith: 0 });
    else if (requests > known.requests) Object.assign(known, { group, requests });
    return !known;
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

  /** Whether a resource has a claim that its store has not turned down by an eviction. */
  isOpen(resource: number): boolean {
    const claim = this.#claims.get(resource);
    return claim !== undefined && claim.requests >= RISE * claim.evictedWith;
  }

  evicted(resource: number): void {
    const claim = this.#claims.get(resource);
    if (claim) claim.evictedWith = claim.requests;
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
    const { promised = 0, confirmed = 0 } = this.#classes.get(claim.group) ?? {};
    this.#classes.set(claim.group, {
      promised: promised + 1 - Math.exp(-claim.requests),
      confirmed: confirmed + outcome,
    });
  }
}
