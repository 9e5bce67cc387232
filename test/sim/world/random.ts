import { type Random, seededRandom } from '../../../protocol/ports/random.ts';

/** Draws from one seed. */
export class SeededDraws {
  readonly random: Random;

  constructor(seed: number) {
    this.random = seededRandom(seed);
  }

  chance(probability: number): boolean {
    return this.random.float() < probability;
  }

  /** Uniform, whole, from `low` to below `high`. */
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

  /** Further draws, whose draws do not disturb these. */
  apart(): SeededDraws {
    return new SeededDraws(this.random.uint32());
  }
}
