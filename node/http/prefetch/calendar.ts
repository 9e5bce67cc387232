import { addCount } from '../../../protocol/core/maps.ts';

/** A second is crowded if it has this many more tasks than `factor` times those of another. Chance alone seldom does that. */
const CROWDED = { more: 10, factor: 1.25 };

const secondOf = (at: number): number => Math.floor(at / 1_000);

/** Counts the tasks of each second, so that a crowd of them can be spread over the time before it. Times are ms. */
export class Calendar {
  readonly #tasks = new Map<number, number>();

  /** Books a task at the time `wanted`, or at `other` if that is much less busy. Returns the booked time. */
  book(wanted: number, other: number): number {
    const isCrowded = this.#tasksAt(wanted) >= CROWDED.more + CROWDED.factor * this.#tasksAt(other);
    const at = isCrowded ? other : wanted;
    addCount(this.#tasks, secondOf(at), 1);
    return at;
  }

  release(at: number): void {
    addCount(this.#tasks, secondOf(at), -1);
  }

  #tasksAt(at: number): number {
    return this.#tasks.get(secondOf(at)) ?? 0;
  }
}
