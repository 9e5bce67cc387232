import { describe, expect, it } from 'vitest';
import { Plan, popsOf } from '../../../../protocol/consensus/decision/plan.ts';
import type { ForecastProposal } from '../../../../protocol/consensus/decision/proposal.ts';
import { type DecidedState, genesisState } from '../../../../protocol/consensus/decision/state.ts';
import { decodeState, encodeState } from '../../../../protocol/consensus/decision/state-codec.ts';
import { transition } from '../../../../protocol/consensus/decision/transition.ts';
import { charterOf } from '../../../property/consensus/decision/charter.ts';
import {
  founder,
  genesis,
  genesisStateOf,
  proposal,
  REGIONS,
  requests,
  resource,
  SITES,
  trust,
} from '../../../property/consensus/decision/cluster.ts';

const [EAST, NORTH, , WEST] = REGIONS;
const resources = Array.from({ length: 20 }, (_, n) =>
  resource(n, [requests(EAST!), requests(WEST!, { mean: 5_000 })]),
);

function decided(
  heights: number,
  propose: (slot: number) => ForecastProposal | undefined,
  from = genesisStateOf(4),
): DecidedState {
  let state = from;
  for (let i = 0; i < heights; i += 1) {
    const included = state.members.flatMap((_, slot) => {
      const proposed = propose(slot);
      return proposed === undefined ? [] : [{ slot, proposal: proposed }];
    });
    state = transition(state, 'ab'.repeat(32), included, trust);
  }
  return state;
}

const planOf = (state: DecidedState) => new Plan(state.vector, popsOf(state), charterOf());
const popIn = (state: DecidedState, region: string | undefined) =>
  state.members.find((member) => member.region === region)!.pop;

describe('Plan', () => {
  it('expects the requests of each region at its first target', () => {
    const state = decided(3, () => proposal({ resources }));
    const plan = planOf(state);
    expect(plan.targets.map(({ site, region, pops }) => [site, region, pops[0], pops.length])).toEqual([
      [SITES[0], EAST, popIn(state, EAST), 4],
      [SITES[0], WEST, popIn(state, WEST), 4],
    ]);
    expect([...plan.requestsAt(state.vector[0]!)]).toEqual([
      [popIn(state, EAST), 20_000],
      [popIn(state, WEST), 5_000],
    ]);
  });

  it('changes its hash only when the targets change', () => {
    const state = decided(3, () => proposal({ resources }));
    expect(planOf(decodeState(encodeState(state))).hash).toBe(planOf(state).hash);
    const more = [...resources, resource(50, [requests(NORTH!)])];
    const grown = decided(1, () => proposal({ resources: more }), state);
    expect(planOf(grown).hash).not.toBe(planOf(state).hash);
    // More requests from the same regions do not change the targets.
    const busier = [...resources, resource(51, [requests(EAST!)])];
    expect(planOf(decided(1, () => proposal({ resources: busier }), state)).hash).toBe(planOf(state).hash);
  });

  it('sends the clients of a drained PoP to the next one', () => {
    const { cap } = proposal();
    const drained = (slot: number) =>
      proposal({ resources, cap: slot === 0 ? { ...cap, state: 'drain' } : cap });
    const state = decided(3, drained);
    for (const { pops } of planOf(state).targets) {
      expect(pops).toHaveLength(3);
      expect(pops).not.toContain(state.members[0]!.pop);
    }
  });
});

describe('popsOf', () => {
  it('omits a PoP that has never proposed, and marks one as sick after seven missed heights', () => {
    const first = decided(1, (slot) => (slot === 0 ? undefined : proposal({ resources })));
    expect(popsOf(first)).toHaveLength(3);
    const silent = decided(
      7,
      (slot) => (slot === 0 ? undefined : proposal({ resources })),
      decided(1, () => proposal({ resources })),
    );
    expect(popsOf(silent)[0]?.capacities.state).toBe('sick');
  });

  it('limits the capacities of a PoP by its certificate', () => {
    const founders = [0, 1, 2, 3].map((n) =>
      founder(n, { storageCeilingMiB: 100 * n, fillCeilingKiBps: 7 * n }),
    );
    const state = decided(1, () => proposal({ resources }), genesisState(genesis, founders));
    const claims = new Map(popsOf(state).map(({ name, capacities }) => [name, capacities]));
    expect(claims.get('pop-3')).toMatchObject({ storageBudgetMiB: 300, fillKiBps: 21 });
    // A ceiling of 0 means no limit.
    expect(claims.get('pop-0')).toMatchObject({ storageBudgetMiB: 10_000, fillKiBps: 10_000 });
  });
});
