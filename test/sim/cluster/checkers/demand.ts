import type { DecidedState } from '../../../../protocol/consensus/decision/state.ts';
import type { Key16 } from '../../../../protocol/core/ids.ts';
import type { SimulatedPop } from '../../world/pop.ts';
import { Broken, type Checker } from '../facts.ts';

/** Checks that decided demand contains no invented keys and no implausibly high values. */
export class DemandChecker implements Checker {
  readonly name = 'demand';
  readonly #listKeys: () => Iterable<Key16>;
  #keys = new Set<Key16>();
  readonly #most: number;
  /** Number of reported states that contained demand. */
  decided = 0;

  /** `most` bounds any honest forecast for one resource and region, in thousandths of a request. */
  constructor(listKeys: () => Iterable<Key16>, most: number) {
    this.#listKeys = listKeys;
    this.#most = most;
  }

  applied(_pop: SimulatedPop, { height, vector }: DecidedState): void {
    if (vector.length > 0) this.decided += 1;
    for (const { key16, regions } of vector) {
      // Each new version of a file has new slices.
      if (!this.#keys.has(key16)) this.#keys = new Set(this.#listKeys());
      if (!this.#keys.has(key16)) throw new Broken(this.name, `height ${height} lists an invented key`);
      for (const { expected } of regions)
        if (expected > this.#most)
          throw new Broken(this.name, `height ${height} expects ${expected} thousandths of ${key16}`);
    }
  }
}
