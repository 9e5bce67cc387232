import { expect, test } from 'vitest';
import {
  decodeProposal,
  type ForecastProposal,
  type ProposedResource,
  proposalBytesMax,
} from '../../../protocol/consensus/decision/proposal.ts';
import { buildProposal } from '../../../protocol/consensus/decision/proposer.ts';
import {
  committeesOf,
  type DecidedState,
  refreshRangeAfter,
} from '../../../protocol/consensus/decision/state.ts';
import { transition } from '../../../protocol/consensus/decision/transition.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import {
  genesisStateOf,
  key16,
  proposal,
  REGIONS,
  requests,
  resource,
  SITES,
  START,
  trust,
  WINDOW,
} from '../../property/consensus/decision/cluster.ts';

/** Number of resources, more than fit into one proposal. */
const RESOURCES = 9_000;
/** Number of heights within which all resources must be decided. */
const REACHED = 4;
/** Maximum error of a forecast, percent. */
const NOISE = 10;

/** PoPs that forecast the same resources with independent errors. */
class Cluster {
  state: DecidedState;
  bytes = 0;
  readonly #own: readonly (readonly ProposedResource[])[];

  constructor(pops: number, resources: number, distinct = pops) {
    const random = seededRandom(17);
    const upTo = (max: number) => random.uint32() % (max + 1);
    this.state = genesisStateOf(pops);
    const truth = Array.from({ length: resources }, (_, n) => ({
      site: SITES[n % 2]!,
      sizeClass: 64 + upTo(96),
      mean: 60 + upTo(2_500),
      home: n % 4,
    }));
    this.#own = Array.from({ length: distinct }, () =>
      truth.map(({ site, sizeClass, mean, home }, n) => {
        const regions = [home, (home + 1) % 4].sort().map((place) => {
          const own = Math.floor((mean * (100 - NOISE + upTo(2 * NOISE))) / 100);
          return requests(REGIONS[place]!, { next: own >> 4, mean: own, observed: 0 });
        });
        return resource(n, regions, { site, sizeClass });
      }),
    );
  }

  /** Decides one height. `alive` selects the resources that are still in demand. */
  step(alive: (number: number) => boolean = () => true): ForecastProposal[] {
    const { state } = this;
    const committees = committeesOf(state);
    const bodies = this.#own.map((known, slot) => {
      const view = {
        ...proposal({ window: START + state.height * WINDOW }),
        forecasts: known.filter((_, n) => alive(n)),
        observed: () => 0,
        isForecaster: (key: Key16) => committees.includes(key, state.members[slot]!.pop),
      };
      return buildProposal(view, state, committees);
    });
    this.bytes = Math.max(...bodies.map(({ length }) => length));
    const limit = proposalBytesMax(state.members.length);
    const proposals = bodies.map((body) => decodeProposal(body, limit));
    const included = state.members.map((_, slot) => ({
      slot,
      proposal: proposals[slot % proposals.length]!,
    }));
    this.state = transition(state, state.height.toString(16).padStart(64, '0'), included, trust);
    return proposals;
  }
}

const keysOf = (state: DecidedState) => new Set(state.vector.map((one) => one.key16));

test(`decides more resources than fit into a proposal within ${REACHED} heights, and keeps them until demand ends`, () => {
  const cluster = new Cluster(5, RESOURCES);
  while (cluster.state.vector.length < RESOURCES && cluster.state.height < REACHED) {
    const said = cluster.step().map(({ resources }) => new Set(resources.map((one) => one.key16)));
    expect(cluster.bytes).toBeLessThanOrEqual(256 * 1024);
    // PoPs choose nearly the same keys, although their forecasts differ.
    const [one, other] = said as [Set<Key16>, Set<Key16>];
    expect([...one].filter((key) => other.has(key)).length).toBeGreaterThan(0.97 * one.size);
  }
  expect(cluster.state.vector.length).toBe(RESOURCES);
  expect(cluster.state.height).toBeGreaterThan(1);
  cluster.step();
  cluster.step();
  // Proposals are small while demand does not change.
  expect(cluster.bytes).toBeLessThan(40 * 1024);

  const { heights } = refreshRangeAfter(cluster.state, committeesOf(cluster.state));
  expect(heights).toBeLessThan(64);
  const alive = (number: number) => number % 2 === 0;
  const asked = Array.from({ length: RESOURCES / 2 }, (_, n) => key16(2 * n));
  // To save time, the five PoPs now share two distinct proposals.
  const half = new Cluster(5, RESOURCES, 2);
  half.state = cluster.state;
  for (let height = 0; height < heights + 4; height += 1) {
    half.step(alive);
    if (height % 12 !== 0) continue;
    const known = keysOf(half.state);
    expect(asked.filter((key) => !known.has(key))).toEqual([]);
  }
  // Each rotation halves the demand of an unmentioned resource eight times, which removes it.
  expect(half.state.vector.length).toBe(RESOURCES / 2);
  expect(keysOf(half.state)).toEqual(new Set(asked));
});

test('covers all resources with committees, although each PoP proposes only some', () => {
  const cluster = new Cluster(60, 300);
  for (let height = 0; height < 3; height += 1) {
    for (const { resources } of cluster.step()) {
      if (height === 0) expect(resources.length).toBeLessThan(150);
    }
  }
  expect(cluster.state.vector.length).toBe(300);
  const { heights } = refreshRangeAfter(cluster.state, committeesOf(cluster.state));
  for (let height = 0; height < 3 * heights + 2; height += 1) cluster.step((number) => number < 100);
  expect(keysOf(cluster.state)).toEqual(new Set(Array.from({ length: 100 }, (_, n) => key16(n))));
});

test('keeps a resource that one PoP omits, but drops one that only one PoP proposes', () => {
  const cluster = new Cluster(4, 300);
  for (let height = 0; height < 4; height += 1) cluster.step();
  expect(cluster.state.vector.length).toBe(300);
  const speak = (says: (slot: number, number: number) => boolean) => {
    const { state } = cluster;
    const included = state.members.map((_, slot) => {
      const resources = state.vector
        .filter((_, number) => says(slot, number))
        .map(({ regions, ...one }) => ({
          ...one,
          regions: regions.map(({ region, expected }) =>
            requests(region, { next: 0, mean: expected, observed: 0 }),
          ),
        }));
      return { slot, proposal: proposal({ window: START + state.height * WINDOW, resources }) };
    });
    cluster.state = transition(state, 'cd'.repeat(32), included, trust);
  };
  const before = cluster.state.vector;
  for (let height = 0; height < 12; height += 1) speak((slot) => slot > 0);
  expect(cluster.state.vector.map((one) => one.key16)).toEqual(before.map((one) => one.key16));
  for (let height = 0; height < 16; height += 1) speak((slot) => slot === 0);
  expect(cluster.state.vector).toEqual([]);
});
