import { type Charter, distanceMs, siteAllows } from '../cluster/charter/charter.ts';
import type { PopId, RegionId, SiteId } from '../core/ids.ts';
import { hash32, rendezvousWeight } from '../core/math/rendezvous.ts';
import type { AgreedCapacities } from '../demand/summary.ts';

/** Longest round trip from the clients of a region to a target, ms. */
const REACH_MS = 250;
/** Load at which a PoP takes no more demand. */
const LOAD_FULL = 15;
/** A PoP is passed over if an equally near one has more than this many times its storage or bandwidth. */
const SHORTAGE = 4;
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

/** What a PoP may spend on replicas. Free space does not count: it shrinks as content arrives, so sites would move about. */
export type Budgets = Pick<AgreedCapacities, 'storageBudgetMiB' | 'fillKiBps'>;

/**
 * Orders equally near PoPs for a site, for DNS and the plan alike. A rendezvous hash spreads the sites over them, so that each
 * stays with one, and caches stay warm. Those that are short of storage or bandwidth come last.
 */
export function orderEquals<Pop extends { readonly id: PopId; readonly budgets?: Budgets | undefined }>(
  equals: readonly Pop[],
  site: SiteId,
): Pop[] {
  const isShortOf = (budget: keyof Budgets) => {
    const most = Math.max(...equals.map(({ budgets }) => budgets?.[budget] ?? 0));
    return ({ budgets }: Pop) => SHORTAGE * (budgets?.[budget] ?? most) < most;
  };
  const [lacksStorage, lacksBandwidth] = [isShortOf('storageBudgetMiB'), isShortOf('fillKiBps')];
  const seed = hash32(site);
  return equals
    .map((pop) => ({
      pop,
      isShort: lacksStorage(pop) || lacksBandwidth(pop),
      weight: rendezvousWeight(seed, hash32(pop.id)),
    }))
    .sort(
      (a, b) =>
        Number(a.isShort) - Number(b.isShort) || b.weight - a.weight || (a.pop.id < b.pop.id ? -1 : 1),
    )
    .map(({ pop }) => pop);
}

/**
 * Finds the targets for each pair of site and region, in the order of `pairs`, the nearest first.
 *
 * Every PoP must get the same result, so this function reads nothing that was not agreed on, computes in integers, and
 * does not depend on the order of `pops`.
 */
export function targetsOf(
  pairs: readonly SiteRegion[],
  pops: readonly TargetPop[],
  charter: Charter,
): Targets[] {
  const allowed = new Map(charter.sites.map(({ id, allow }) => [id, allow.join(' ')]));
  const ranks = new Map<string, readonly Rank[]>();
  return pairs.map(({ site, region }) => {
    // Most sites allow the same PoPs, so the order is found once for each region and list of allowed PoPs.
    const known = ranks.getOrInsertComputed(`${region} ${allowed.get(site)}`, () =>
      ranksOf({ site, region }, pops, charter),
    );
    const targets: PopId[] = [];
    for (const rank of known)
      if (targets.length < TARGETS_MAX) targets.push(...orderEquals(rank, site).map(({ id }) => id));
    return { site, region, pops: targets.slice(0, TARGETS_MAX) };
  });
}

/** Equally near PoPs. */
type Rank = readonly { readonly id: PopId; readonly budgets: Budgets }[];

function ranksOf(pair: SiteRegion, pops: readonly TargetPop[], charter: Charter): Rank[] {
  const ranks = Map.groupBy(
    pops.filter((pop) => exclusionOf(pop, pair, charter) === undefined),
    ({ name, region }) => Math.trunc(distanceMs(charter, pair.region, name, region)),
  );
  return [...ranks]
    .sort(([a], [b]) => a - b)
    .map(([, rank]) => rank.map(({ id, capacities }) => ({ id, budgets: capacities })));
}
