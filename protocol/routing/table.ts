import type { Key16, PopId, RegionId, SiteId } from '../core/ids.ts';
import type { Flow, FlowShares, Flows } from '../demand/flows.ts';
import { isOverflowLabel, labelStartOf } from '../sites/overflow-names.ts';
import {
  distanceTo,
  type Ranking,
  type RankingData,
  Rankings,
  type RoutedCharter,
  type RoutingPop,
  tierOf,
} from './rankings.ts';
import { divide } from './shares.ts';

// The nearest PoP is not the best one if it is down, draining or full. The table ranks the PoPs for each site and client
// region (`rankings.ts`), and holds the share of the clients that each of them gets (`shares.ts`).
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

export type { RoutingPop };

export interface RoutingInput {
  readonly charter: RoutedCharter;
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
export interface RoutingData extends RankingData {
  /** The rows in which the first PoP does not get all clients. */
  readonly splits: ReadonlyMap<SiteId, ReadonlyMap<RegionId, Row>>;
  /** By PoP index, the smallest share that it has of a flow for which it is the first PoP. */
  readonly kept: Float64Array;
}

interface Row extends Ranking {
  /** Set unless the first PoP gets all clients. */
  readonly shares?: readonly (readonly [pop: number, share: number])[];
}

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
  readonly #rankings: Rankings;
  readonly #splits: RoutingData['splits'];
  readonly #holders: RoutingInput['holders'];
  readonly #keep: Float64Array;
  #labelStarts: readonly string[] | undefined;

  private constructor(data: RoutingData, rankings: Rankings, holders: RoutingInput['holders']) {
    this.pops = data.pops;
    this.#index = new Map(data.pops.map(({ id }, at) => [id, at]));
    this.#rankings = rankings;
    this.#splits = data.splits;
    this.#holders = holders;
    this.#keep = data.kept;
  }

  /**
   * Builds a table of at most `MAX_ROUTED_POPS` PoPs, in a time that grows with the flows that have demand. Earlier
   * `rankings` can be used again if only load and capacities have changed.
   */
  static build(input: RoutingInput, rankings = Rankings.of(input.charter, input.pops)): RoutingTable {
    const { pops } = input;
    if (pops.length > MAX_ROUTED_POPS)
      throw new RangeError(`${pops.length} PoPs, at most ${MAX_ROUTED_POPS}`);
    const ranked = [...input.demand.values()].flatMap((demand) => {
      const row = rankings.get(demand.site, demand.region);
      return row ? [{ demand, row }] : [];
    });
    const canHelp = pops.map(({ addresses }) => addresses.v4.length + addresses.v6.length > 0);
    const divided = divide(
      ranked.map((one) => ({
        demand: one.demand,
        pops: one.row.order.filter((pop, rank) => rank < one.row.available && (rank === 0 || canHelp[pop])),
        isDisplaced: one.row.isDisplaced,
      })),
      pops.map(({ capacity }) => capacity),
    );
    const splits = new Map<SiteId, Map<RegionId, Row>>();
    const kept = new Float64Array(pops.length).fill(1);
    ranked.forEach(({ demand: { site, region }, row }, at) => {
      const shares = [...divided[at]!];
      const [first = 0] = row.order;
      if (shares.every(([pop]) => pop === first)) return;
      kept[first] = Math.min(kept[first]!, divided[at]!.get(first) ?? 0);
      splits.set(site, (splits.get(site) ?? new Map<RegionId, Row>()).set(region, { ...row, shares }));
    });
    return new RoutingTable({ ...rankings.data, pops, splits, kept }, rankings, input.holders);
  }

  /** The table as plain data for another thread, without `holders`. */
  toData(): RoutingData {
    return { ...this.#rankings.data, pops: this.pops, splits: this.#splits, kept: this.#keep };
  }

  static fromData(data: RoutingData, holders: RoutingInput['holders']): RoutingTable {
    return new RoutingTable(data, new Rankings(data), holders);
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
   * Returns the index in `pops` of the best PoP that has an address of the family, or −1. An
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
    // Another PoP's address could lead a redirected client back to the full one.
    if (first === this.#named(row, key16)) return -1;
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
    if (!row || !this.#rankings.data.sites.get(site)?.hasStandby) return -1;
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

  #row(region: RegionId, site: SiteId): Row | undefined {
    const known = this.#rankings.known(region);
    return this.#splits.get(site)?.get(known) ?? this.#rankings.get(site, known);
  }

  /** Index of the PoP that the name of a redirect stands for, as long as it is available for the site. */
  #named({ order, available }: Row, label: Key16 | undefined): number | undefined {
    if (label === undefined || !isOverflowLabel(label)) return undefined;
    this.#labelStarts ??= this.pops.map(({ id }) => labelStartOf(id));
    const at = this.#labelStarts.findIndex((start) => label.startsWith(start));
    return order.subarray(0, available).includes(at) ? at : undefined;
  }

  /** Index of the best PoP, or −1 if there is none. */
  #first(row: Row, site: SiteId, key16: Key16 | undefined, turn: number): number {
    const ofSite = row.shares ? popAt(row.shares, (turn * GOLDEN) % 1) : row.order[0];
    if (ofSite === undefined) return -1;
    if (key16 === undefined || row.available === 0) return ofSite;
    const named = this.#named(row, key16);
    if (named !== undefined) return named;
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
