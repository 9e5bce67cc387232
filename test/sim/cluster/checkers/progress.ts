import type { SimulatedPop } from '../../world/pop.ts';
import type { Checker, Scene } from '../facts.ts';
import type { ConsensusChecker } from './consensus.ts';

/** Heights that all PoPs must decide after the last fault. Large clusters are slow to simulate and decide fewer. */
const HEIGHTS = 2;
const HEIGHTS_LARGE = 1;
const LARGE = 10;

/** Checks that after the last fault all PoPs keep deciding, and receive all notices. */
export class ProgressChecker implements Checker {
  readonly name = 'progress';
  readonly #agreement: ConsensusChecker;
  #goal: number | undefined;

  constructor(agreement: ConsensusChecker) {
    this.#agreement = agreement;
  }

  unsettled({ members }: Scene): string | undefined {
    this.#goal ??= this.#agreement.height + (members.length > LARGE ? HEIGHTS_LARGE : HEIGHTS);
    const goal = this.#goal;
    const behind = members.filter((pop) => this.#agreement.heightOf(pop) < goal);
    if (behind.length > 0)
      return `${goal} not decided by ${list(behind, (pop) => String(this.#agreement.heightOf(pop)))}`;
    const apart = members.filter((pop) => !pop.running?.store.notices.reconciled);
    if (apart.length > 0 && members.length > 1) return `purges not reconciled at ${list(apart)}`;
    const known = members.map((pop) => noticesOf(pop, members));
    const most = new Set(known.flat());
    const lacking = members.filter((_, at) => known[at]!.length < most.size);
    if (lacking.length > 0) return `notices unknown at ${list(lacking)}`;
    return undefined;
  }
}

const list = (pops: readonly SimulatedPop[], more?: (pop: SimulatedPop) => string): string =>
  pops.map((pop) => `${pop.index}${more ? ` (${more(pop)})` : ''}`).join(', ');

/** Ids of the notices that all PoPs must know. Records of a PoP that was revoked are no longer accepted. */
function noticesOf({ running }: SimulatedPop, members: readonly SimulatedPop[]): string[] {
  const issuers = new Set(members.map((pop) => pop.id));
  const notices = [...(running?.store.notices.ledger.list() ?? [])];
  return notices.filter(({ kind, issuer }) => kind === 'purge' || issuers.has(issuer)).map(({ id }) => id);
}
