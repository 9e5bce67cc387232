import { Exceptions } from './exceptions.ts';
import { isListed, type RedSeed } from './red-seeds.ts';

/** Number of seeds that a summary names for each kind of violation. */
const NAMED_MAX = 8;

/** What the oracles of a world have found in the seeds of one run. */
export class Verdicts {
  readonly exceptions = new Exceptions();
  readonly #world: RedSeed['world'];
  readonly #seedsByKind = new Map<string, Set<number>>();
  readonly #counts = { passed: 0, red: 0, failed: 0 };

  constructor(world: RedSeed['world']) {
    this.#world = world;
  }

  get failed(): number {
    return this.#counts.failed;
  }

  /** Records the violations of a seed. Returns those that are of a new kind, while the run has at most `kindsMax`. */
  add<Violation extends { readonly what: string }>(
    seed: number,
    violations: readonly Violation[],
    kindsMax: number,
  ): Violation[] {
    const isKnown = violations.every(({ what }) => isListed(this.#world, what));
    this.#counts[violations.length === 0 ? 'passed' : isKnown ? 'red' : 'failed'] += 1;
    return violations.filter(({ what }) => {
      const seeds = this.#seedsByKind.get(what) ?? new Set();
      const isNew = seeds.size === 0;
      this.#seedsByKind.set(what, seeds.add(seed));
      return isNew && this.#seedsByKind.size <= kindsMax;
    });
  }

  toString(): string {
    const { passed, red, failed } = this.#counts;
    const kinds = [...this.#seedsByKind].map(
      ([what, seeds]) =>
        `${isListed(this.#world, what) ? 'red' : 'failed'}: ${what}; ${seeds.size} seeds, first ${[...seeds].slice(0, NAMED_MAX).join(', ')}`,
    );
    return [
      this.exceptions,
      ...kinds.sort(),
      `${passed} passed, ${red} red by a listed fault, ${failed} failed`,
    ].join('\n');
  }
}
