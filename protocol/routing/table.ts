import type { Charter } from '../cluster/charter/charter.ts';
import { type Position, roundTripsFrom } from '../cluster/charter/positions.ts';
import type { Key16, PopId, RegionId, SiteId } from '../core/ids.ts';
import { hash32, rendezvousWeight } from '../core/math/rendezvous.ts';
import {
  type Flow,
  type FlowShares,
  type Flows,
  flowKey,
  NO_TRAFFIC,
  type TrafficRate,
} from '../demand/flows.ts';
import { divide } from './shares.ts';

// The nearest PoP is not the best one if it is down, draining or full. The table ranks the PoPs for each site and client
// region in advance, and holds the share of the clients that each of them gets (`shares.ts`).
//
// Clients in France are 10 ms from Paris and 25 ms from Frankfurt, so they get Paris. They get Frankfurt if Paris has
// no room for them, or if the queried name identifies a resource that only Frankfurt stores.
//
// - Only PoPs that the site allows are returned.
// - The detour to a holder is at most `PREFER_HOLDER_MS`.
// - Routing fails open. Without an available PoP it uses draining ones, then sick ones, and then unreachable ones.
// - A table is immutable and replaced as a whole.

/** Maximum additional distance of a PoP that stores the resource, ms: about one fetch from a peer. */
const PREFER_HOLDER_MS = 100;
/** Maximum additional distance of an address that a client may prefer to its best one, ms: one for IPv6, or of a second PoP. */
const DETOUR_MS = 50;
/** Maximum number of PoPs with a replica that are considered for one resource. */
const HOLDERS = 64;
/** Maximum number of PoPs in a table. Their indices have 16 bits. */
export const MAX_ROUTED_POPS = 4096;
/** Fractional part of the golden ratio. Its multiples modulo 1 are evenly distributed, also every second or third one. */
const GOLDEN = 0.6180339887498949;

/** Properties of a PoP that routing depends on. */
export interface RoutingPop {
  readonly id: PopId;
  readonly name: string;
  readonly region: RegionId;
  /** Service addresses from its certificate, as text, without those that fail while others work. */
  readonly addresses: { readonly v4: readonly string[]; readonly v6: readonly string[] };
  readonly position?: Position | undefined;
  readonly capacity: TrafficRate;
  /** Sites for which it counts as sick. */
  readonly sickFor?: readonly SiteId[];
  readonly state: 'up' | 'drain' | 'sick';
  /** Whether it responds (true for this PoP). */
  readonly reachable: boolean;
}

export interface RoutingInput {
  readonly charter: Pick<Charter, 'regions' | 'distances' | 'defaultRegion' | 'sites' | 'nearest'> &
    Partial<Pick<Charter, 'countries'>>;
  readonly pops: readonly RoutingPop[];
  /** PoPs that have a valid replica of a resource. Called for each DNS query, so it must be fast. */
  readonly holders: (key16: Key16) => readonly PopId[] | undefined;
  readonly demand: Flows;
}

export type AddressFamily = 'v4' | 'v6';

/** A site, or one resource of it. */
export interface RoutingTarget {
  readonly site: SiteId;
  readonly key16?: Key16 | undefined;
}

/** A table as plain data for another thread. Only `RoutingTable` uses its fields. */
export interface RoutingData {
  readonly pops: readonly RoutingPop[];
  readonly defaultRegion: RegionId;
  readonly rows: ReadonlyMap<string, ReadonlyMap<string, Row>>;
  /** By PoP index, the smallest share that it has of a flow for which it is the first PoP. */
  readonly kept: Float64Array;
}

interface Row {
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
  /** Set unless the first PoP gets all clients. */
  readonly shares?: readonly (readonly [pop: number, share: number])[];
  /** Whether a response names a second PoP. */
  readonly hasStandby?: boolean;
}

const distanceTo = (row: Row, pop: number): number => row.distances[pop]!;

/** Returns the PoP in whose share a point of 0 … 1 lies. */
function popAt(shares: NonNullable<Row['shares']>, point: number): number {
  let end = 0;
  for (const [pop, share] of shares) {
    end += share;
    if (point < end) return pop;
  }
  return shares[0]![0];
}

/** Decides to which PoP DNS sends each client. */
export class RoutingTable {
  readonly pops: readonly RoutingPop[];
  readonly #index: ReadonlyMap<string, number>;
  readonly #rows: ReadonlyMap<string, ReadonlyMap<string, Row>>;
  readonly #defaultRegion: RegionId;
  readonly #holders: RoutingInput['holders'];
  readonly #keep: Float64Array;

  private constructor(data: RoutingData, holders: RoutingInput['holders']) {
    this.pops = data.pops;
    this.#index = new Map(data.pops.map(({ id }, at) => [id, at]));
    this.#rows = data.rows;
    this.#defaultRegion = data.defaultRegion;
    this.#holders = holders;
    this.#keep = data.kept;
  }

  /** Builds a table of at most `MAX_ROUTED_POPS` PoPs. Takes time in proportion to sites × regions × PoPs. */
  static build(input: RoutingInput): RoutingTable {
    const { pops, charter } = input;
    if (pops.length > MAX_ROUTED_POPS)
      throw new RangeError(`${pops.length} PoPs, at most ${MAX_ROUTED_POPS}`);
    const ranked = rankedRows(input);
    const canHelp = pops.map(({ addresses }) => addresses.v4.length + addresses.v6.length > 0);
    const divided = divide(
      ranked.map((one) => ({
        demand: input.demand.get(flowKey(one)) ?? NO_TRAFFIC,
        pops: one.row.order.filter((pop, rank) => rank < one.row.available && (rank === 0 || canHelp[pop])),
        isDisplaced: one.row.isDisplaced,
      })),
      pops.map(({ capacity }) => capacity),
    );
    const rows = new Map<string, Map<string, Row>>();
    const kept = new Float64Array(pops.length).fill(1);
    ranked.forEach(({ site, region, row }, at) => {
      const shares = [...divided[at]!];
      const [first = 0] = row.order;
      const isSplit = shares.some(([pop]) => pop !== first);
      if (isSplit) kept[first] = Math.min(kept[first]!, divided[at]!.get(first) ?? 0);
      const bySite = rows.get(site) ?? new Map<string, Row>();
      rows.set(site, bySite);
      bySite.set(region, isSplit ? { ...row, shares } : row);
    });
    return new RoutingTable({ pops, defaultRegion: charter.defaultRegion, rows, kept }, input.holders);
  }

  /** The table as plain data for another thread, without `holders`. */
  toData(): RoutingData {
    return { pops: this.pops, defaultRegion: this.#defaultRegion, rows: this.#rows, kept: this.#keep };
  }

  static fromData(data: RoutingData, holders: RoutingInput['holders']): RoutingTable {
    return new RoutingTable(data, holders);
  }

  /** A table without PoPs, for the time before the first one is built. */
  static empty(): RoutingTable {
    return RoutingTable.build({
      charter: { regions: [], distances: {}, defaultRegion: 'none' as RegionId, sites: [] },
      pops: [],
      holders: () => undefined,
      demand: new Map(),
    });
  }

  /**
   * Returns the PoPs for a client, best first. `turn` must rise with each response, so that the shares are met. Unknown
   * regions use the default region. Unknown sites have no PoPs.
   */
  choose(region: RegionId, target: RoutingTarget, turn = 0): readonly RoutingPop[] {
    const row = this.#row(region, target.site);
    if (!row) return [];
    const first = this.#first(row, target.site, target.key16, turn);
    const rest = Array.from(row.order).filter((at) => at !== first);
    return (first < 0 ? rest : [first, ...rest]).map((at) => this.#pop(at));
  }

  /**
   * Returns the index in `pops` of the best PoP that has an address of the family, or −1. Does not allocate memory. An
   * IPv6 address that is much farther than the IPv4 one, or drained, is not used: clients without IPv4 then use the
   * translator of their network (RFC 6147).
   */
  pick(
    region: RegionId,
    site: SiteId,
    key16: Key16 | undefined,
    family: AddressFamily,
    turn: number,
  ): number {
    const row = this.#row(region, site);
    if (!row) return -1;
    const first = this.#first(row, site, key16, turn);
    if (first < 0) return -1;
    const { addresses } = this.#pop(first);
    if (addresses[family].length > 0) return first;
    let nearest = -1;
    for (const at of row.order) {
      if (this.#pop(at).addresses[family].length === 0) continue;
      nearest = at;
      break;
    }
    if (nearest < 0 || family === 'v4' || addresses.v4.length === 0) return nearest;
    if (tierOf(this.#pop(nearest), site) > tierOf(this.#pop(first), site)) return -1;
    return distanceTo(row, nearest) - distanceTo(row, first) <= DETOUR_MS ? nearest : -1;
  }

  /** Returns the index of the PoP that a response names beside `first`, or −1. Clients use both alike, so it must be near. */
  standby(region: RegionId, site: SiteId, family: AddressFamily, first: number): number {
    const row = this.#row(region, site);
    if (!row?.hasStandby) return -1;
    const fits = (at: number, rank: number) =>
      rank < row.available &&
      at !== first &&
      this.#keep[at] === 1 &&
      this.#pop(at).addresses[family].length > 0;
    const second = row.order.find(fits) ?? -1;
    return second >= 0 && distanceTo(row, second) - distanceTo(row, first) <= DETOUR_MS ? second : -1;
  }

  sharesOf({ site, region }: Pick<Flow, 'site' | 'region'>): FlowShares['shares'] {
    const row = this.#row(region, site);
    const first = row?.order[0];
    const shares = row?.shares ?? (first === undefined ? [] : [[first, 1] as const]);
    return shares.map(([at, share]) => [this.#pop(at).id, share]);
  }

  /** Returns the PoP that would get all clients of a flow if it had room. */
  nearest({ site, region }: Pick<Flow, 'site' | 'region'>): PopId | undefined {
    return this.pops[this.#row(region, site)?.order[0] ?? -1]?.id;
  }

  /** Round trip from a region to a PoP, ms; infinite if the site does not allow it. */
  distanceMs({ site, region }: Pick<Flow, 'site' | 'region'>, pop: PopId): number {
    return this.#row(region, site)?.distances[this.#index.get(pop) ?? -1] ?? Number.POSITIVE_INFINITY;
  }

  /** PoPs that are known to have a resource. */
  holders(key16: Key16): readonly PopId[] | undefined {
    return this.#holders(key16);
  }

  #pop(index: number): RoutingPop {
    return this.pops[index]!;
  }

  #row(region: string, site: string): Row | undefined {
    const rows = this.#rows.get(site);
    return rows?.get(region) ?? rows?.get(this.#defaultRegion);
  }

  /** Index of the best PoP, or −1 if there is none. */
  #first(row: Row, site: SiteId, key16: Key16 | undefined, turn: number): number {
    const ofSite = row.shares ? popAt(row.shares, (turn * GOLDEN) % 1) : row.order[0];
    if (ofSite === undefined) return -1;
    if (key16 === undefined || row.available === 0) return ofSite;
    const holders = this.#holders(key16);
    if (!holders || holders.length === 0) return ofSite;
    const limit = distanceTo(row, ofSite) + PREFER_HOLDER_MS;
    let best = -1;
    let left = HOLDERS;
    for (const holder of holders) {
      if (left === 0) break;
      left -= 1;
      const at = this.#index.get(holder);
      if (at === undefined || distanceTo(row, at) > limit || tierOf(this.#pop(at), site) !== 0) continue;
      // An overloaded PoP gets only a part of these requests too. The rest goes to the next one, or to the site's PoP.
      const keep = this.#keep[at] ?? 1;
      if (keep < 1 && (turn * GOLDEN) % 1 >= keep) continue;
      if (best < 0 || distanceTo(row, at) < distanceTo(row, best)) best = at;
    }
    return best < 0 ? ofSite : best;
  }
}

/** 0: available; 1: draining; 2: sick; 3: unreachable. Each gets clients only if there is no PoP of a lower tier. */
function tierOf({ reachable, state, sickFor }: RoutingPop, site: SiteId): number {
  if (!reachable) return 3;
  if (state === 'sick' || sickFor?.includes(site)) return 2;
  return state === 'drain' ? 1 : 0;
}

/** Returns the rows of all sites and regions, without shares. */
function rankedRows({ charter, pops }: RoutingInput): { site: SiteId; region: RegionId; row: Row }[] {
  const regions = [...new Set([...charter.regions, charter.defaultRegion])];
  const roundTrips = regions.map((region) => roundTripsFrom(charter, region, pops));
  const hashes = pops.map(({ id }) => hash32(id));
  // Most sites have the same PoPs, so they are sorted once.
  const bases = new Map<string, Row[]>();
  return charter.sites.flatMap(({ id: site, allow, dnsPops }) => {
    const tiers = pops.map((pop) =>
      allow.includes('*') || allow.includes(pop.name) ? tierOf(pop, site) : undefined,
    );
    const rows = bases.get(tiers.join()) ?? roundTrips.map((ms) => baseOf(pops, tiers, ms));
    bases.set(tiers.join(), rows);
    const seed = hash32(site);
    return rows.map((base, at) => {
      // Sites are spread over equally near PoPs. Each stays with one of them, so that caches stay warm.
      const order = base.order.slice();
      const farther = order.findIndex(
        (pop, rank) => rank >= base.available || distanceTo(base, pop) > distanceTo(base, order[0]!),
      );
      order
        .subarray(0, farther < 0 ? undefined : farther)
        .sort((a, b) => rendezvousWeight(seed, hashes[b]!) - rendezvousWeight(seed, hashes[a]!));
      return { site, region: regions[at]!, row: { ...base, order, hasStandby: dnsPops === 2 } };
    });
  });
}

/** Sorts PoPs by tier and distance. Those without a tier are not allowed. */
function baseOf(
  pops: readonly RoutingPop[],
  tiers: readonly (number | undefined)[],
  roundTrips: readonly number[],
): Row {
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
