import { expect, it } from 'vitest';
import { Plan, popsOf } from '../../../protocol/consensus/decision/plan.ts';
import {
  decodeProposal,
  encodeProposal,
  type ForecastProposal,
  proposalBytesMax,
} from '../../../protocol/consensus/decision/proposal.ts';
import { buildProposal } from '../../../protocol/consensus/decision/proposer.ts';
import { committeesOf, type DecidedState } from '../../../protocol/consensus/decision/state.ts';
import { transition } from '../../../protocol/consensus/decision/transition.ts';
import type { Key16, RegionId } from '../../../protocol/core/ids.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { charterOf } from '../../property/consensus/decision/charter.ts';
import {
  genesisStateOf,
  key16,
  proposal,
  REGIONS,
  requests,
  resource,
  START,
  trust,
  WINDOW,
} from '../../property/consensus/decision/cluster.ts';

const POPS = 5;
const HEIGHTS = 50;
const RESOURCES = 200;
const VALUE_MAX = 0x7fff_ffff;
/** Slot of the Byzantine PoP. */
const WILD = 2;

/** Actual demand for a resource in a region during the window that starts at `from`, thousandths of a request. */
const truth = (number: number, region: RegionId, from: number) =>
  1000 * ((number * 7 + REGIONS.indexOf(region) + ((from - START) / WINDOW) * 3) % 12);
const numbers = new Map(Array.from({ length: RESOURCES }, (_, n) => [key16(n), n]));

/** Range of the honest forecasts for one resource and region over the whole run. */
interface Range {
  least: number;
  most: number;
}

/** Runs five PoPs with independent errors. With `wild`, one multiplies its forecasts by 1,000 and invents keys. */
function run(wild: boolean): { state: DecidedState; ranges: Map<string, Range> } {
  const random = seededRandom(5);
  const about = (value: number) => Math.floor((value * (95 + (random.uint32() % 11))) / 100);
  const liar = seededRandom(99);
  const ranges = new Map<string, Range>();
  let state = genesisStateOf(POPS);
  for (let height = 0; height < HEIGHTS; height += 1) {
    const window = START + height * WINDOW;
    const committees = committeesOf(state);
    const limit = proposalBytesMax(POPS);
    const included = state.members.map((_, slot) => {
      const forecasts = Array.from({ length: RESOURCES }, (__, n) => {
        const regions = [n % 4, (n + 1) % 4].sort().map((place) => {
          const region = REGIONS[place]!;
          const next = about(truth(n, region, window));
          return requests(region, { next, mean: about(2_000 + 100 * (n % 50)), observed: 0 });
        });
        return resource(n, regions);
      });
      const view = {
        ...proposal({ window }),
        forecasts,
        observed: (key: Key16, region: RegionId, from: number) => truth(numbers.get(key)!, region, from),
        isForecaster: () => true,
      };
      const honest = decodeProposal(buildProposal(view, state, committees), limit);
      const lies = wild && slot === WILD;
      for (const { key16: key, regions } of lies ? [] : honest.resources) {
        for (const { region, mean } of regions) {
          const { least, most } = ranges.get(`${key} ${region}`) ?? { least: mean, most: mean };
          ranges.set(`${key} ${region}`, { least: Math.min(least, mean), most: Math.max(most, mean) });
        }
      }
      const told = lies ? exaggerated(honest, liar.uint32() % 1_000_000) : honest;
      return { slot, proposal: decodeProposal(encodeProposal(told), limit) };
    });
    state = transition(state, height.toString(16).padStart(64, '0'), included, trust);
  }
  return { state, ranges };
}

function exaggerated(honest: ForecastProposal, from: number): ForecastProposal {
  const times = (value: number) => Math.min(VALUE_MAX, value * 1000);
  const invented = Array.from({ length: 150 }, (_, n) =>
    resource(1_000_000 + from + n, [requests(REGIONS[n % 4]!, { mean: VALUE_MAX })]),
  );
  const resources = honest.resources.map((one) => ({
    ...one,
    regions: one.regions.map(({ region, next, mean, observed }) => ({
      region,
      next: times(next),
      mean: times(mean),
      observed: times(observed),
    })),
  }));
  return proposal({ ...honest, resources: [...resources, ...invented] });
}

it('keeps decided demand within the honest range, and discounts the one Byzantine PoP of five', () => {
  const { state, ranges } = run(true);
  expect(state.vector.length).toBe(RESOURCES);
  for (const { key16: key, regions } of state.vector) {
    expect(numbers.has(key)).toBe(true);
    for (const { region, expected } of regions) {
      const { least, most } = ranges.get(`${key} ${region}`)!;
      expect(expected).toBeGreaterThanOrEqual(least);
      expect(expected).toBeLessThanOrEqual(most);
    }
  }
  const weights = state.members.map(({ weight }) => weight);
  for (const [slot, weight] of weights.entries()) {
    if (slot === WILD) expect(weight).toBeLessThan(20);
    else expect(weight).toBeGreaterThan(900);
  }
  const hashOf = (decided: DecidedState) => new Plan(decided.vector, popsOf(decided), charterOf()).hash;
  expect(hashOf(state)).toBe(hashOf(run(false).state));
});
