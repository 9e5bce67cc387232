import { BoundedMap } from '../../core/bounded-map.ts';

/** Hits that pay for one request to the origin. */
export const HITS_PER_CHECK = 100;
/** Maximum number of checks that can be saved up. */
const SAVED_MAX = 20;
const KINDS_MAX = 512;
/** Checks of a kind that follow each other at once. After them, the gap doubles up to its maximum, in hits. */
const EAGER_CHECKS = 3;
const GAP_MAX = 12_800;
/** Fewest hits between two checks of minor requests. A site has many kinds of them. */
const MINOR_GAP = 500;
/** Extra checks of a kind after a difference, and the number of hits for which other kinds leave budget for them. */
const RECHECK = { checks: 16, hits: 3_000 };

interface Kind {
  /** Checks since the last difference. Negative while that difference is unverified. */
  streak: number;
  /** The number of hits at which the next check is due. */
  dueAt: number;
  /** The networks that have seen the difference, and so cannot add to the evidence. */
  readonly witnesses?: ReadonlySet<string>;
}

/** A hit of a page, with the traits of its request. */
export interface PageHit {
  readonly traits: readonly string[];
}

/**
 * Decides which hits of a site become spot checks. Its clock is the number of hits, so checks are a fixed share of them at
 * most. A kind is a trait of requests under one rule and pattern. Suspect kinds go first, then new ones.
 *
 * A person waits for a page, and most hits are of its parts. So pages also pay for their checks with their own hits, except
 * for the first request with each trait, and for the search for witnesses after a difference.
 */
export class Schedule {
  #hits = 0;
  #spent = 0;
  /** Hits of pages since the last check that they have paid for. */
  #pageHits = 0;
  readonly #pageTraits = new Set<string>();
  #recheckUntil = 0;
  #minorAt = 0;
  readonly #kinds = new BoundedMap<string, Kind>(KINDS_MAX);

  earn(hits: number, arePages = false): void {
    if (arePages) this.#pageHits += hits;
    this.#hits += hits;
  }

  /** The number of requests that the hits have paid for. Negative after controls. */
  get saved(): number {
    return Math.min(SAVED_MAX, (this.#hits - this.#spent) / HITS_PER_CHECK);
  }

  /** Pays for one request to the origin. */
  spend(): void {
    this.#spent = this.#hits - Math.round((this.saved - 1) * HITS_PER_CHECK);
  }

  /** `isMinor` marks a request that is seldom wrong, such as one for an image. */
  isDue(kinds: readonly string[], network: string, isMinor: boolean, page?: PageHit): boolean {
    const isUnpaid = page && this.#pageHits < HITS_PER_CHECK && !this.#hasNewTrait(page);
    const reserve = this.#hits < this.#recheckUntil ? 1 : 0;
    return kinds.some((name) => {
      const { streak = 0, dueAt = 0, witnesses } = this.#kinds.get(name) ?? {};
      if (streak < 0 && !witnesses?.has(network)) return this.saved >= 1;
      if (isUnpaid || (isMinor && this.#hits < this.#minorAt)) return false;
      // Common kinds would otherwise take each check before a rare one comes by.
      const rank = (streak < 0 ? EAGER_CHECKS : Math.min(streak, EAGER_CHECKS)) / 2 + (isMinor ? 1 : 0);
      return this.#hits >= dueAt && this.saved >= 1 + reserve + rank;
    });
  }

  /** Once the set is full, no trait is new, because clients can invent them. */
  #hasNewTrait({ traits }: PageHit): boolean {
    return this.#pageTraits.size < KINDS_MAX && traits.some((trait) => !this.#pageTraits.has(trait));
  }

  checked(kinds: readonly string[], isMinor: boolean, page?: PageHit): void {
    if (page && this.#hasNewTrait(page)) for (const trait of page.traits) this.#pageTraits.add(trait);
    else if (page) this.#pageHits = 0;
    if (isMinor) this.#minorAt = this.#hits + MINOR_GAP;
    this.spend();
    for (const name of kinds) {
      const kind = this.#kinds.get(name) ?? { streak: 0, dueAt: 0 };
      kind.streak += 1;
      const gap = kind.streak < EAGER_CHECKS ? 0 : HITS_PER_CHECK * 2 ** ((kind.streak - EAGER_CHECKS) / 2);
      kind.dueAt = this.#hits + Math.min(GAP_MAX, gap);
      this.#kinds.set(name, kind);
    }
  }

  /** Asks for checks of these kinds from other networks. */
  suspect(kinds: readonly string[], witnesses: ReadonlySet<string>): void {
    this.#recheckUntil = this.#hits + RECHECK.hits;
    for (const name of kinds) this.#kinds.set(name, { streak: -RECHECK.checks, dueAt: 0, witnesses });
  }

  /** Ends the suspicion of these kinds. */
  settle(kinds: readonly string[]): void {
    for (const name of kinds) {
      const kind = this.#kinds.get(name);
      if (kind) kind.streak = Math.max(kind.streak, EAGER_CHECKS);
    }
  }
}
