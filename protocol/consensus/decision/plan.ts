import { createHash } from 'node:crypto';
import type { Charter } from '../../cluster/charter/charter.ts';
import type { PopId, SiteId } from '../../core/ids.ts';
import { byBytes } from '../../core/math/integers.ts';
import { type FlowShares, flowKey } from '../../demand/flows.ts';
import { type SiteRegion, type TargetPop, type Targets, targetsOf } from '../../placement/targets.ts';
import type { VectorResource } from './demand-vector.ts';
import type { DecidedState } from './state.ts';

/** Number of heights without a proposal after which a PoP is no longer a target. */
const SILENT_HEIGHTS = 6;

/** The resources with expected requests, and the PoPs that should store them. */
export class Plan {
  readonly resources: readonly VectorResource[];
  readonly pops: readonly TargetPop[];
  /** One entry for each site and region with expected requests, sorted by both. */
  readonly targets: readonly Targets[];
  /** SHA-256 of the targets, 64 hex digits. Operators can compare it; consensus does not use it. */
  readonly hash: string;
  readonly #shares: ReadonlyMap<string, FlowShares['shares']>;

  constructor(
    resources: readonly VectorResource[],
    pops: readonly TargetPop[],
    charter: Charter,
    shares: readonly FlowShares[] = [],
  ) {
    this.resources = resources;
    this.pops = pops;
    const pairs = new Map<string, SiteRegion>();
    for (const { site, regions } of resources)
      for (const { region } of regions) pairs.set(flowKey({ site, region }), { site, region });
    const sorted = [...pairs].sort(([a], [b]) => byBytes(a, b)).map(([, pair]) => pair);
    this.targets = targetsOf(sorted, pops, charter);
    const undivided = this.targets.map((one) => ({
      ...one,
      shares: one.pops.slice(0, 1).map((pop) => [pop, 1] as const),
    }));
    this.#shares = new Map([...undivided, ...shares].map((one) => [flowKey(one), one.shares]));
    const lines = this.targets.map((one) => `${flowKey(one)} ${one.pops.join(' ')}\n`);
    this.hash = createHash('sha256').update(lines.join('')).digest('hex');
  }

  /** Expected requests for a resource at each PoP, thousandths. */
  requestsAt({ site, regions }: VectorResource): Map<PopId, number> {
    const requests = new Map<PopId, number>();
    for (const { region, expected } of regions) {
      for (const [pop, share] of this.sharesOf({ site, region }))
        requests.set(pop, (requests.get(pop) ?? 0) + share * expected);
    }
    return requests;
  }

  sharesOf(pair: SiteRegion): FlowShares['shares'] {
    return this.#shares.get(flowKey(pair)) ?? [];
  }

  targetsOf(site: SiteId): readonly Targets[] {
    return this.targets.filter((one) => one.site === site);
  }
}

/** The members as possible targets. PoPs that have never proposed are left out. */
export const popsOf = ({ members }: DecidedState): TargetPop[] =>
  members.flatMap(({ pop, name, region, cap, age }) => {
    if (cap === undefined) return [];
    const state = age > SILENT_HEIGHTS ? 'sick' : cap.state;
    return [{ id: pop, name, region, capacities: { ...cap, state } }];
  });
