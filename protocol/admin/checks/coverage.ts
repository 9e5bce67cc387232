import { BoundedMap } from '../../core/bounded-map.ts';
import { hash32 } from '../../core/math/rendezvous.ts';
import { withoutQuery } from '../../sites/effective-rules.ts';
import { patternOf, printPattern } from '../advice/path-pattern.ts';
import { COVERED_MAX, type Covered, EXAMPLE_LENGTH_MAX, NAMED_MAX } from './messages.ts';

/** Maximum numbers of URLs that are remembered: with a comparison, and without one. */
const URLS_MAX = 4_096;
const MISSED_MAX = 256;

export const patternOfTarget = (target: string): string => printPattern(patternOf(withoutQuery(target)));

/** Longer values of parameters may be secrets. */
export const exampleOf = (target: string): string =>
  target.replace(/(?<=[?&])([^=&]*=)?[^=&]{9,}=*(?=&|$)/g, '$1*').slice(0, EXAMPLE_LENGTH_MAX);

export function addFew(set: Set<string>, values: readonly string[], max = NAMED_MAX): void {
  // A substring would keep the whole request in memory.
  for (const value of values) if (set.size < max && !set.has(value)) set.add(structuredClone(value));
}

/**
 * The URLs that shadow mode has compared at one PoP, and those that it could not. Otherwise one popular logo could
 * validate a rule for all URLs.
 */
export class Coverage {
  /** Whether each was compared, or only needs no comparison. */
  readonly #settled = new BoundedMap<number, boolean>(URLS_MAX);
  readonly #missed = new Map<number, string>();
  readonly #withheld = new BoundedMap<string, () => boolean>(MISSED_MAX);
  readonly #paths = new Set<string>();
  readonly #rules = new Set<string>();
  #hasLostMissed = false;

  /** `rules` are the names of those that apply to the URL. */
  compared(target: string, rules: readonly string[]): void {
    this.#settled.set(hash32(target), true);
    this.#missed.delete(hash32(target));
    addFew(this.#paths, [patternOfTarget(target)], COVERED_MAX);
    addFew(this.#rules, rules, COVERED_MAX);
  }

  /** Notes a URL that the rule would not share. */
  excuse(target: string): void {
    const id = hash32(target);
    if (!this.#settled.has(id)) this.#settled.set(id, false);
    this.#missed.delete(id);
  }

  /** Notes whether the origin has answered the request for a shadow. It may fail only because a parameter is missing. */
  fetched(path: string, isAnswered: boolean): void {
    const id = hash32(`#${path}`);
    if (isAnswered) this.#missed.delete(id);
    else this.missed(path, id);
  }

  missed(target: string, id = hash32(target)): void {
    if (this.#settled.has(id) || this.#missed.has(id)) return;
    if (this.#missed.size < MISSED_MAX) this.#missed.set(id, structuredClone(exampleOf(target)));
    else this.#hasLostMissed = true;
  }

  /** Notes a refusal or a private response. If the URL `isShared` later, only the order of the visits has hidden a difference. */
  withheld(target: string, isShared: () => boolean): void {
    this.#withheld.set(structuredClone(exampleOf(target)), isShared);
  }

  report(): Covered {
    const missed = [...this.#missed.values()];
    for (const [example, isShared] of this.#withheld)
      if (isShared() && !missed.includes(example)) missed.push(example);
    return {
      urls: [...this.#settled.values()].filter(Boolean).length,
      paths: [...this.#paths],
      rules: [...this.#rules],
      uncomparedUrls: missed.length + Number(this.#hasLostMissed),
      uncomparedExamples: missed.slice(0, NAMED_MAX),
    };
  }
}
