import type { SimulatedPop } from '../../world/pop.ts';
import { Broken, type Checker, type Decision } from '../facts.ts';

/** Checks that all PoPs derive the same plan from a decision. */
export class PlanChecker implements Checker {
  readonly name = 'plans';
  readonly #plans = new Map<number, string>();
  /** Hashes of all distinct plans. */
  readonly hashes = new Set<string>();

  told(pop: SimulatedPop, { height, planHash }: Decision): void {
    if (planHash === null) return;
    this.hashes.add(planHash);
    const known = this.#plans.get(height);
    if (known === undefined) this.#plans.set(height, planHash);
    else if (known !== planHash)
      throw new Broken(this.name, `PoP ${pop.index} has a different plan for height ${height}`);
  }
}
