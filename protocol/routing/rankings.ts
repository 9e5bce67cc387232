import type { Charter, Site } from '../cluster/charter/charter.ts';
import { type Position, roundTripsFrom } from '../cluster/charter/positions.ts';
import type { PopId, RegionId, SiteId } from '../core/ids.ts';
import type { TrafficRate } from '../demand/flows.ts';
import { type Budgets, orderEquals } from '../placement/targets.ts';

// The order of the PoPs for each site and client region, whatever their load. A thousand sites in thirty regions have
// 30,000 of them, and most are equal or never needed. So each is made at its first use, and equal ones are shared.

/** Properties of a PoP that routing depends on. */
export interface RoutingPop {
  readonly id: PopId;
  readonly name: string;
  readonly region: RegionId;
  /** Service addresses from its certificate, as text, without those that fail while others work. */
  readonly addresses: { readonly v4: readonly string[]; readonly v6: readonly string[] };
  readonly position?: Position | undefined;
  readonly capacity: TrafficRate;
  /** Undefined while they are unknown, or must not count. */
  readonly budgets?: Budgets | undefined;
  /** Sites for which it counts as sick. */
  readonly sickFor?: readonly SiteId[];
  readonly state: 'up' | 'drain' | 'sick';
  /** Whether it responds (true for this PoP). */
  readonly reachable: boolean;
}

export type RoutedCharter = Pick<Charter, 'regions' | 'distances' | 'defaultRegion' | 'sites' | 'nearest'> &
  Partial<Pick<Charter, 'countries'>>;

/** All that rankings follow from, as plain data. */
export interface RankingData {
  readonly pops: readonly RoutingPop[];
  readonly defaultRegion: RegionId;
  /** From each region to each PoP, ms. */
  readonly roundTrips: ReadonlyMap<RegionId, readonly number[]>;
  readonly sites: ReadonlyMap<SiteId, Pick<Site, 'allow'> & { readonly hasStandby: boolean }>;
}

export interface Ranking {
  /**
   * PoP indices: available ones by distance, then draining ones. Sick or unreachable ones only if there are no others.
   */
  readonly order: Uint16Array;
  /** Number of available PoPs at the start of `order`. */
  readonly available: number;
  /** Round trip from the region by PoP index, ms; infinite for PoPs that the site does not allow. */
  readonly distances: Float64Array;
  /** Whether a PoP that is nearer than the first is unavailable. */
  readonly isDisplaced: boolean;
}

/** The rankings of all sites for which the PoPs have the same tiers. A PoP without a tier is not allowed. */
interface SharedRankings {
  readonly tiers: readonly (number | undefined)[];
  readonly byRegion: Map<RegionId, Ranking>;
}

export const distanceTo = ({ distances }: Ranking, pop: number): number =>
  distances[pop] ?? Number.POSITIVE_INFINITY;

export class Rankings {
  readonly data: RankingData;
  readonly #byTiers = new Map<string, SharedRankings>();
  readonly #bySite = new Map<
    SiteId,
    { readonly shared: SharedRankings; readonly own: Map<RegionId, Ranking> }
  >();

  constructor(data: RankingData) {
    this.data = data;
  }

  static of(charter: RoutedCharter, pops: readonly RoutingPop[]): Rankings {
    const { regions, defaultRegion, sites } = charter;
    return new Rankings({
      pops,
      defaultRegion,
      roundTrips: new Map(
        [...regions, defaultRegion].map((one) => [one, roundTripsFrom(charter, one, pops)]),
      ),
      sites: new Map(sites.map(({ id, allow, dnsPops }) => [id, { allow, hasStandby: dnsPops === 2 }])),
    });
  }

  /** Replaces an unknown region by the default one. */
  known(region: RegionId): RegionId {
    return this.data.roundTrips.has(region) ? region : this.data.defaultRegion;
  }

  /** Returns undefined for an unknown site or region. Allocates memory only the first time. */
  get(site: SiteId, region: RegionId): Ranking | undefined {
    return this.#bySite.get(site)?.own.get(region) ?? this.#add(site, region);
  }

  #add(site: SiteId, region: RegionId): Ranking | undefined {
    const allow = this.data.sites.get(site)?.allow;
    const roundTrips = this.data.roundTrips.get(region);
    if (!allow || !roundTrips) return undefined;
    const { shared, own } = this.#bySite.get(site) ?? { shared: this.#sharedBy(site, allow), own: new Map() };
    const base = shared.byRegion.get(region) ?? baseOf(this.data.pops, shared.tiers, roundTrips);
    const ranking = this.#spread(base, site);
    shared.byRegion.set(region, base);
    this.#bySite.set(site, { shared, own: own.set(region, ranking) });
    return ranking;
  }

  #sharedBy(site: SiteId, allow: Site['allow']): SharedRankings {
    const tiers = this.data.pops.map((pop) =>
      allow.includes('*') || allow.includes(pop.name) ? tierOf(pop, site) : undefined,
    );
    const shared = this.#byTiers.getOrInsertComputed(tiers.join(), () => ({ tiers, byRegion: new Map() }));
    return shared;
  }

  /** Orders the nearest PoPs, if they are equally near. */
  #spread(base: Ranking, site: SiteId): Ranking {
    const nearestMs = distanceTo(base, base.order[0] ?? -1);
    const farther = base.order.findIndex(
      (pop, rank) => rank >= base.available || distanceTo(base, pop) > nearestMs,
    );
    const equals = farther < 0 ? base.order.length : farther;
    if (equals < 2) return base;
    const order = base.order.slice();
    const nearest = Array.from(order.subarray(0, equals), (index) => ({ ...this.data.pops[index]!, index }));
    order.set(orderEquals(nearest, site).map(({ index }) => index));
    return { ...base, order };
  }
}

/** 0: available; 1: draining; 2: sick; 3: unreachable. Each gets clients only if there is no PoP of a lower tier. */
export function tierOf({ reachable, state, sickFor }: RoutingPop, site: SiteId): number {
  if (!reachable) return 3;
  if (state === 'sick' || sickFor?.includes(site)) return 2;
  return state === 'drain' ? 1 : 0;
}

/** Sorts PoPs by tier and distance. */
function baseOf(
  pops: readonly RoutingPop[],
  tiers: readonly (number | undefined)[],
  roundTrips: readonly number[],
): Ranking {
  const allowed = tiers
    .flatMap((tier, index) =>
      tier === undefined ? [] : [{ index, tier, ms: roundTrips[index]!, id: pops[index]!.id }],
    )
    .sort((a, b) => a.tier - b.tier || a.ms - b.ms || (a.id < b.id ? -1 : 1));
  const { tier: best = 0, ms: bestMs = 0 } = allowed[0] ?? {};
  return {
    order: Uint16Array.from(
      allowed.filter(({ tier }) => tier <= Math.max(1, best)),
      ({ index }) => index,
    ),
    available: allowed.filter(({ tier }) => tier === 0).length,
    distances: Float64Array.from(roundTrips, (ms, at) =>
      tiers[at] === undefined ? Number.POSITIVE_INFINITY : ms,
    ),
    isDisplaced: allowed.some(({ ms }) => ms < bestMs),
  };
}
