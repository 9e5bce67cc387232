import { quorumOf } from '../../../../protocol/consensus/agreement/quorum.ts';
import type { DecidedState } from '../../../../protocol/consensus/decision/state.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import type { SimulatedPop } from '../../world/pop.ts';
import { Broken, type Checker, type Decision, type Scene } from '../facts.ts';

/** Checks that honest PoPs never decide differently, and that decisions survive crashes. */
export class ConsensusChecker implements Checker {
  readonly name = 'agreement';
  readonly #decided = new Map<number, Decision>();
  readonly #highest = new Map<SimulatedPop, number>();
  /** PoPs that have not reported a decision since their last start. */
  readonly #fresh = new Set<SimulatedPop>();
  /** Members at a height, once the one before is decided. */
  readonly #rosters = new Map<number, readonly PopId[]>();

  constructor(founders: number) {
    this.#rosters.set(1, Array.from({ length: founders }));
  }

  /** Highest height that any PoP has reported. */
  get height(): number {
    return Math.max(0, ...this.#decided.keys());
  }

  heightOf(pop: SimulatedPop): number {
    return this.#highest.get(pop) ?? 0;
  }

  /** Members after the latest height. */
  get roster(): readonly PopId[] {
    return this.#rosters.get(Math.max(...this.#rosters.keys())) ?? [];
  }

  started(pop: SimulatedPop): void {
    this.#fresh.add(pop);
  }

  told(pop: SimulatedPop, told: Decision): void {
    const { height } = told;
    const highest = this.heightOf(pop);
    const first = this.#fresh.delete(pop);
    if (height < highest)
      throw new Broken(
        this.name,
        `PoP ${pop.index} reported height ${highest}, then ${height}${first ? ' after a restart' : ''}`,
      );
    if (height === highest && highest > 0 && !told.again && !first)
      throw new Broken(this.name, `PoP ${pop.index} decided ${height} twice`);
    this.#highest.set(pop, height);
    const known = this.#decided.get(height);
    if (!known) this.#decided.set(height, told);
    else if (known.hash !== told.hash || known.stateHash !== told.stateHash)
      throw new Broken(this.name, `two decisions at height ${height}`);
    const roster = this.#rosters.get(height);
    if (roster && told.included < quorumOf(roster.length).quorum)
      throw new Broken(this.name, `height ${height} includes ${told.included} of ${roster.length}`);
  }

  applied(_pop: SimulatedPop, { height, members }: DecidedState): void {
    const roster = members.map(({ pop }) => pop);
    const known = this.#rosters.get(height + 1);
    if (known && known.length > 0 && known.join() !== roster.join())
      throw new Broken(this.name, `two rosters after height ${height}`);
    this.#rosters.set(height + 1, roster);
  }

  unsettled({ members, rosterSize, unconfirmedLeaves }: Scene): string | undefined {
    const roster = new Set(this.roster);
    const missing = members.filter(({ id }) => !roster.has(id));
    if (missing.length > 0) return `not members yet: ${missing.map(({ index }) => index).join()}`;
    if (roster.size > rosterSize + unconfirmedLeaves) return `${roster.size} members, not ${rosterSize}`;
    return undefined;
  }
}
