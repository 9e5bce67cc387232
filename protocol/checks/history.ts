import type { Cause } from './messages.ts';
import { type Print, partsBetween } from './prints.ts';
import { type Traits, traitsBetween } from './traits.ts';

/** Maximum number of differences that wait for their explanation. */
const OPEN_MAX = 8;
/** Number of values of a trait with equal responses, after which it is not taken for the cause of a lasting change. */
const IDLE_VALUES = 3;
const TRAITS_MAX = 32;
const VALUES_MAX = 8;

interface Open {
  readonly print: Print;
  readonly traits: readonly string[];
  readonly values: Traits;
  readonly explain: (cause: Cause) => void;
}

const areEqual = (a: Print, b: Print): boolean => partsBetween(a, b).length === 0;

/**
 * Tells why the responses for one key differ from the first, which a rule in trial would have stored. A trial sends no
 * request of its own, so later clients serve as controls: after an edit, the first response never comes again.
 */
export class History {
  readonly first: Print;
  /** The traits that all requests had which got the first response. */
  #base: Traits;
  /** What such a request gets now. */
  #current: Print;
  #open: Open[] = [];
  #hasRepeated = false;
  #isRandom = false;
  readonly #equalValues = new Map<string, Set<number | undefined>>();

  constructor(first: Print, traits: Traits) {
    this.first = first;
    this.#current = first;
    this.#base = traits;
  }

  /** Returns the traits that could explain a difference. */
  suspects(traits: Traits): string[] {
    return traitsBetween(this.#base, traits);
  }

  /** Returns why a response differs from the first, if it does. After `unknown`, `explain` may get the cause later. */
  add(print: Print, all: Traits, explain: Open['explain']): Cause | undefined {
    const traits = this.suspects(all);
    if (areEqual(print, this.#current)) {
      this.#noteEqual(all);
      // A value that has come with both responses explains neither.
      this.#isRandom ||= this.#open.some((one) =>
        one.traits.every((name) => this.#equalValues.get(name)?.has(one.values.get(name))),
      );
      this.#close(this.#isRandom ? 'random' : 'request');
      if (this.#current === this.first) return undefined;
      return this.#isRandom ? 'random' : 'time';
    }
    if (areEqual(print, this.first)) {
      this.#isRandom = true;
      return undefined;
    }
    if (!print.isShareable && print.status < 400 && traits.length > 0) return 'request';
    this.#isRandom ||= this.#neverRepeats(print, traits);
    if (this.#isRandom) return this.#close('random');
    if (this.#isEdit(print, traits)) {
      this.#current = print;
      return this.#close('time');
    }
    if (this.#open.length < OPEN_MAX) this.#open.push({ print, traits, values: all, explain });
    return 'unknown';
  }

  /** Whether requests that have nothing special in common have got the same new response. */
  #isEdit(print: Print, traits: readonly string[]): boolean {
    const same = this.#open.filter((one) => areEqual(one.print, print));
    const isCommon = (trait: string) =>
      (this.#equalValues.get(trait)?.size ?? 0) < IDLE_VALUES &&
      same.every((one) => one.traits.includes(trait));
    return same.length > 0 && !traits.some(isCommon);
  }

  #neverRepeats(print: Print, traits: readonly string[]): boolean {
    if (this.#hasRepeated || this.#open.some((one) => areEqual(one.print, print))) return false;
    if (traits.length === 0) return this.#open.some((one) => one.traits.length === 0);
    return this.#open.length === OPEN_MAX && !traits.some((trait) => trait.startsWith('parameter '));
  }

  #noteEqual(traits: Traits): void {
    this.#hasRepeated = true;
    this.#base = new Map([...this.#base].filter(([name, value]) => traits.get(name) === value));
    for (const [name, value] of traits) {
      const values = this.#equalValues.get(name) ?? new Set();
      if (values.size < VALUES_MAX && this.#equalValues.size < TRAITS_MAX)
        this.#equalValues.set(name, values.add(value));
    }
  }

  #close(cause: Cause): Cause {
    for (const { explain } of this.#open.splice(0)) explain(cause);
    return cause;
  }
}
