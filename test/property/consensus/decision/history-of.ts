import { hash } from 'node:crypto';
import { decodeProposal, encodeProposal } from '../../../../protocol/consensus/decision/proposal.ts';
import type { DecidedState } from '../../../../protocol/consensus/decision/state.ts';
import { decodeState, encodeState } from '../../../../protocol/consensus/decision/state-codec.ts';
import { type IncludedProposal, transition } from '../../../../protocol/consensus/decision/transition.ts';
import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import { genesisStateOf, randomProposal, trust } from './cluster.ts';

/** Local differences between PoPs, which must not affect the decided state. */
export interface Circumstances {
  /** Reorders the included proposals. */
  readonly arrange?: (included: IncludedProposal[]) => IncludedProposal[];
  /** Transforms the state between two heights. */
  readonly carry?: (state: DecidedState) => DecidedState;
}

/** More keys than one height refreshes, so that the rotation is exercised. */
const KEYS = 120;

/** Returns one state per height of a random history with late PoPs, absent PoPs and partly listed keys. */
export function statesOf(
  seed: number,
  size: number,
  heights: number,
  { arrange = (included) => included, carry = (state) => state }: Circumstances = {},
): DecidedState[] {
  const random = seededRandom(seed);
  const states: DecidedState[] = [];
  let state = genesisStateOf(size);
  for (let height = 1; height <= heights; height += 1) {
    const included: IncludedProposal[] = [];
    for (let slot = 0; slot < state.members.length; slot += 1) {
      // The window advances at two of three heights, and one PoP in eight is a window behind.
      const window = Math.floor((2 * height) / 3) - (random.uint32() % 8 === 0 ? 1 : 0);
      const proposed = randomProposal(random, window, KEYS);
      const resources = proposed.resources.filter(() => random.uint32() % 3 > 0);
      const body = encodeProposal({ ...proposed, resources });
      const absent = random.uint32() % 8;
      if (absent === 0) continue;
      included.push({ slot, proposal: absent === 1 ? undefined : decodeProposal(body) });
    }
    state = carry(
      transition(state, hash('sha256', Buffer.from(`chain ${height - 1}`)), arrange(included), trust),
    );
    states.push(state);
  }
  return states;
}

/** The hashes of a random history's states. */
export const historyOf = (...history: Parameters<typeof statesOf>): string[] =>
  statesOf(...history).map((state) => hash('sha256', encodeState(state)));

/** Returns a function that shuffles the included proposals. */
export function shuffled(seed: number): (included: IncludedProposal[]) => IncludedProposal[] {
  const random = seededRandom(seed);
  return (included) =>
    included
      .map((one) => ({ one, at: random.uint32() }))
      .sort((a, b) => a.at - b.at)
      .map(({ one }) => one);
}

if (process.argv[1] === import.meta.filename) {
  const [seed, size, heights, shuffle] = process.argv.slice(2).map(Number);
  const circumstances = shuffle
    ? { arrange: shuffled(shuffle), carry: (state: DecidedState) => decodeState(encodeState(state)) }
    : {};
  process.stdout.write(JSON.stringify(historyOf(seed ?? 0, size ?? 1, heights ?? 1, circumstances)));
}
