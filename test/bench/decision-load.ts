import {
  encodeProposal,
  type ProposedResource,
  proposalBytesMax,
  resourceBytes,
} from '../../protocol/consensus/decision/proposal.ts';
import { committeesOf, type DecidedState } from '../../protocol/consensus/decision/state.ts';
import type { RegionId } from '../../protocol/core/ids.ts';
import { seededRandom } from '../../protocol/core/ports/random.ts';
import { genesisStateOf, key16, proposal, SITES } from '../property/consensus/decision/cluster.ts';

const REGIONS = Array.from({ length: 30 }, (_, i) => `region-${String(i).padStart(2, '0')}` as RegionId);
/** Number of regions with demand per resource. */
const EXPECTED = 4;

/** Creates a decided state with `resources` resources, and a proposal of maximum size for each PoP. */
export function decisionLoad(resources: number, pops: number): { state: DecidedState; bodies: Uint8Array[] } {
  const random = seededRandom(5);
  const upTo = (max: number) => random.uint32() % (max + 1);
  const origin = genesisStateOf(pops);
  const vector = Array.from({ length: resources }, (_, n) => ({
    key16: key16(n),
    site: SITES[n % 2]!,
    sizeClass: 80 + (n % 100),
    regions: Array.from({ length: EXPECTED }, (__, i) => ({
      region: REGIONS[(n + 7 * i) % REGIONS.length]!,
      expected: 1 + upTo(20_000),
    })).sort((a, b) => (a.region < b.region ? -1 : 1)),
  })).sort((a, b) => (a.key16 < b.key16 ? -1 : 1));
  const members = origin.members.map((member, i) => ({
    ...member,
    region: REGIONS[i % REGIONS.length]!,
    cap: proposal().cap,
  }));
  const state: DecidedState = { ...origin, members, vector };
  const limit = proposalBytesMax(pops);
  const committees = committeesOf(state);
  const bodies = members.map(({ pop }) => {
    const resources: ProposedResource[] = [];
    let left = limit - 2_048;
    for (const { regions, ...one } of vector) {
      if (!committees.includes(one.key16, pop)) continue;
      const resource: ProposedResource = {
        ...one,
        regions: regions.map(({ region, expected }) => ({
          region,
          next: expected >> 6,
          mean: expected + upTo(500),
          observed: 0,
        })),
      };
      left -= resourceBytes(resource);
      if (left < 0) break;
      resources.push(resource);
    }
    return encodeProposal(proposal({ resources }));
  });
  return { state, bodies };
}
