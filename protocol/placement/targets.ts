import { type Charter, distanceMs, siteAllows } from '../cluster/charter/charter.ts';
import type { PopId, RegionId, SiteId } from '../core/ids.ts';
import { getOrCreate } from '../core/maps.ts';
import { quotient } from '../core/math/integers.ts';
import { hash32, rendezvousWeight } from '../core/math/rendezvous.ts';
import type { AgreedCapacities } from '../demand/summary.ts';

/** Longest round trip from the clients of a region to a target, ms. */
const REACH_MS = 250;
/** Load at which a PoP takes no more demand. */
const LOAD_FULL = 15;
/** Load up to which a PoP is as good as an idle one. */
const LOAD_FREE = 7;
/** Penalty for each halving of a PoP's budget below the median, ms. */
const SHORTAGE_MS = 5;
/** Maximum number of targets per region and site. Further PoPs would hardly ever be needed. */
const TARGETS_MAX = 16;

/** A PoP that may serve demand. */
export interface TargetPop {
  readonly id: PopId;
  readonly name: string;
  readonly region: RegionId;
  readonly capacities: AgreedCapacities;
}

/** Demand is placed for all resources of a site together, by the region of the clients. */
export interface SiteRegion {
  readonly site: SiteId;
  readonly region: RegionId;
}

/** The PoPs for the demand of one region for one site, the best first. They stand in while the router has no shares. */
export interface Targets extends SiteRegion {
  readonly pops: readonly PopId[];
}

/** Reason why a PoP is not a target. */
export type Exclusion = 'not-allowed' | 'drain' | 'sick' | 'overloaded' | 'too-far';

/** Returns the reason why a PoP is not a target for a site and region, or undefined if it is one. */
export function exclusionOf(
  { name, region: home, capacities: { state, load } }: TargetPop,
  { site, region }: SiteRegion,
  charter: Charter,
): Exclusion | undefined {
  const known = charter.sites.find(({ id }) => id === site);
  if (!known || !siteAllows(known, name)) return 'not-allowed';
  if (state !== 'up') return state;
  if (load >= LOAD_FULL) return 'overloaded';
  return distanceMs(charter, region, name, home) > REACH_MS ? 'too-far' : undefined;
}

/**
 * Finds the targets for each pair of site and region, in the order of `pairs`. The best PoP is near, idle, and not
 * short of bandwidth and storage. Sites are spread over equally good PoPs by a rendezvous hash.
 *
 * Every PoP must get the same result, so this function reads nothing that was not agreed on, computes in integers, and
 * does not depend on the order of `pops`. The hash of a plan covers the result, so all releases must rank alike.
 */
export function targetsOf(
  pairs: readonly SiteRegion[],
  pops: readonly TargetPop[],
  charter: Charter,
): Targets[] {
  const shortages = shortagesOf(pops);
  const allowed = new Map(charter.sites.map(({ id, allow }) => [id, allow.join(' ')]));
  const ranks = new Map<string, readonly Rank[]>();
  return pairs.map((pair) => {
    // Most sites allow the same PoPs, so the order is found once for each region and list of allowed PoPs.
    const key = `${pair.region} ${allowed.get(pair.site)}`;
    const known = getOrCreate(ranks, key, () => ranksOf(pair, pops, shortages, charter));
    const site = hash32(pair.site);
    return { site: pair.site, region: pair.region, pops: firstOf(known, site) };
  });
}

/** Equally good PoPs. */
type Rank = readonly { readonly id: PopId; readonly hash: number }[];

/** The PoPs for a pair, the best first: by distance, load and shortage together, ms. */
function ranksOf(
  pair: SiteRegion,
  pops: readonly TargetPop[],
  shortages: ReadonlyMap<PopId, number>,
  charter: Charter,
): Rank[] {
  const ranks = new Map<number, { id: PopId; hash: number }[]>();
  for (const pop of pops) {
    if (exclusionOf(pop, pair, charter) !== undefined) continue;
    const { id, name, region, capacities } = pop;
    const distance = Math.trunc(distanceMs(charter, pair.region, name, region));
    const busy = capacities.load > LOAD_FREE ? 1 << (capacities.load - LOAD_FREE - 1) : 0;
    const cost = distance + busy + (shortages.get(id) ?? 0);
    const rank = getOrCreate(ranks, cost, () => []);
    rank.push({ id, hash: hash32(id) });
  }
  return [...ranks].sort(([a], [b]) => a - b).map(([, rank]) => rank);
}

function firstOf(ranks: readonly Rank[], site: number): PopId[] {
  const pops: PopId[] = [];
  for (const rank of ranks) {
    if (pops.length >= TARGETS_MAX) break;
    pops.push(...spread(rank, site));
  }
  return pops.slice(0, TARGETS_MAX);
}

/** Orders equally good PoPs by a rendezvous hash of site and PoP. */
function spread(rank: Rank, site: number): PopId[] {
  return rank
    .map(({ id, hash }) => ({ id, weight: rendezvousWeight(site, hash) }))
    .sort((a, b) => b.weight - a.weight || (a.id < b.id ? -1 : 1))
    .map(({ id }) => id);
}

/**
 * Returns each PoP's penalty for small budgets, ms. It ignores free space, which shrinks as content arrives and would
 * make the targets oscillate.
 */
function shortagesOf(pops: readonly TargetPop[]): Map<PopId, number> {
  const budgets = [
    (pop: TargetPop) => pop.capacities.storageBudgetMiB,
    (pop: TargetPop) => pop.capacities.fillKiBps,
  ];
  const medians = budgets.map((budget) => pops.map(budget).sort((a, b) => a - b)[pops.length >> 1] ?? 0);
  return new Map(
    pops.map((pop) => {
      const halvings = budgets.map((budget, i) => {
        const ratio = quotient(medians[i] ?? 0, Math.max(1, budget(pop)));
        return 31 - Math.clz32(Math.max(1, ratio));
      });
      return [pop.id, SHORTAGE_MS * halvings.reduce((sum, one) => sum + one, 0)];
    }),
  );
}
