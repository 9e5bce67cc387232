import { type Random, seededRandom } from '../../../protocol/core/ports/random.ts';

/** A seeded random generator with convenience methods. */
export class SeededDraws {
  readonly random: Random;

  constructor(seed: number) {
    this.random = seededRandom(seed);
  }

  chance(probability: number): boolean {
    return this.random.float() < probability;
  }

  /** Returns a uniform integer from `low` (inclusive) to `high` (exclusive). */
  between(low: number, high: number): number {
    return low + Math.floor(this.random.float() * (high - low));
  }

  pick<T>(list: readonly T[]): T {
    return list[this.between(0, list.length)]!;
  }

  shuffled<T>(list: readonly T[]): T[] {
    const left = [...list];
    const order: T[] = [];
    while (left.length > 0) order.push(...left.splice(this.between(0, left.length), 1));
    return order;
  }

  /** Creates an independent generator, whose use does not affect this one. */
  apart(): SeededDraws {
    return new SeededDraws(this.random.uint32());
  }
}

/**
 * Returns the generator for the *twists* of a seed: presets, folders and rare incidents. It is apart from all others, so that
 * a *basic* run, which has no twists, stays what it was when its seed was pinned.
 */
export const twistDraws = (seed: number): SeededDraws => new SeededDraws(seed ^ 0x7715_7000);
