import { type Charter, distanceMs } from '../cluster/charter/charter.ts';
import type { Key16, PopId, RegionId, SiteId } from '../core/ids.ts';
import { hash32, mix32 } from '../core/math/rendezvous.ts';
import { nextControl, type OverflowState, smoothSchedule, spreadOverflow } from './overflow.ts';

// GeoDNS that knows the caches. The nearest PoP is not the best one if it is down, draining or overloaded, or if it
// lacks a file that its neighbor stores. The table ranks the PoPs for each site and client region in advance.
//
// Clients in France are 10 ms from Paris and 25 ms from Frankfurt, so they get Paris. They get Frankfurt if the plan
// prefers it for the site, or if the queried name identifies a resource that only Frankfurt stores. The clients of
// overloaded and unavailable PoPs are spread over others (`overflow.ts`).
//
// - Only PoPs that the site allows are returned.
// - Detours are bounded: `PREFER_SHARE_MS` for a preferred PoP, and a further `PREFER_HOLDER_MS` for a holder.
// - Routing fails open. Without an available PoP it uses draining ones, and then sick or unreachable ones.
// - A table is immutable and replaced as a whole.

/** Maximum additional distance of a PoP that stores the resource, ms: about one fetch from a peer. */
const PREFER_HOLDER_MS = 100;
/** Maximum additional distance of the preferred PoP of a site, ms. */
const PREFER_SHARE_MS = 30;
/** Maximum additional distance of an IPv6 address over the IPv4 one, ms. Otherwise IPv4 is better for the client. */
const FAMILY_DETOUR_MS = 50;
/** Length of a schedule. Shares are accurate to 1/64. */
const TURNS = 64;
/** Maximum number of PoPs with a replica that are considered for one resource. */
const HOLDERS = 64;
/** Maximum number of PoPs in a table. Their indices have 16 bits. */
export const MAX_ROUTED_POPS = 4096;
/** Fractional part of the golden ratio. Its multiples modulo 1 are evenly distributed. */
const GOLDEN = 0.6180339887498949;

/** Properties of a PoP that routing depends on. */
export interface RoutingPop {
  readonly id: PopId;
  readonly name: string;
  readonly region: RegionId;
  /** Service addresses from its certificate, as text. */
  readonly addresses: { readonly v4: readonly string[]; readonly v6: readonly string[] };
  /** Sixteenths of its capacity in use, 0 … 15. */
  readonly load: number;
  readonly state: 'up' | 'drain' | 'sick';
  /** Whether this PoP is connected to it (true for itself). */
  readonly reachable: boolean;
}

export interface RoutingInput {
  readonly charter: Pick<Charter, 'regions' | 'distances' | 'defaultRegion' | 'sites'>;
  readonly pops: readonly RoutingPop[];
  /** PoPs that have a valid replica of a resource. Called for each DNS query, so it must be fast. */
  readonly holders: (key16: Key16) => readonly PopId[] | undefined;
  /** The first target PoP for a site's expected demand in a region. */
  readonly preferred: (site: SiteId, region: RegionId) => PopId | undefined;
  /** Epoch of the load reports. Overload control changes only when it rises. */
  readonly epoch: number;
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
  readonly overflow: OverflowState;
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
  readonly schedule?: Uint16Array;
}

const distanceTo = (row: Row, pop: number): number => row.distances[pop]!;

/** Decides to which PoP DNS sends each client. */
export class RoutingTable {
  readonly pops: readonly RoutingPop[];
  readonly overflow: OverflowState;
  readonly #index: ReadonlyMap<string, number>;
  readonly #rows: ReadonlyMap<string, ReadonlyMap<string, Row>>;
  readonly #defaultRegion: RegionId;
  readonly #holders: RoutingInput['holders'];
  readonly #keep: Float64Array;

  private constructor(data: RoutingData, holders: RoutingInput['holders']) {
    this.pops = data.pops;
    this.overflow = data.overflow;
    this.#index = new Map(data.pops.map(({ id }, at) => [id, at]));
    this.#rows = data.rows;
    this.#defaultRegion = data.defaultRegion;
    this.#holders = holders;
    this.#keep = Float64Array.from(data.pops, ({ id }) => data.overflow.keep.get(id) ?? 1);
  }

  /**
   * Builds a table of at most `MAX_ROUTED_POPS` PoPs. Overload control continues from the previous table, if there is
   * one. Takes time in proportion to sites × regions × PoPs.
   */
  static build(input: RoutingInput, previous?: RoutingTable): RoutingTable {
    const { pops, charter } = input;
    if (pops.length > MAX_ROUTED_POPS)
      throw new RangeError(`${pops.length} PoPs, at most ${MAX_ROUTED_POPS}`);
    const candidates = pops.map((pop, index) => ({ index, pop, tier: tierOf(pop), hash: hash32(pop.id) }));
    const seeds = seedsOf(input, candidates);
    const available = candidates.map(({ pop: { id, load }, tier }) => ({ id, load, available: tier === 0 }));
    const control = nextControl(available, input.epoch, previous?.overflow);
    const { shares, received } = spreadOverflow(
      available,
      seeds.map(({ row, lost }) => ({
        order: row.order.subarray(0, row.available),
        distanceTo: (pop) => distanceTo(row, pop),
        lost,
      })),
      control,
    );
    const rows = new Map<string, Map<string, Row>>();
    seeds.forEach(({ site, region, row }, at) => {
      const split = shares.get(at);
      const bySite = rows.get(site) ?? new Map<string, Row>();
      rows.set(site, bySite);
      bySite.set(region, split ? { ...row, schedule: smoothSchedule(split, TURNS) } : row);
    });
    const overflow = { ...control, received };
    return new RoutingTable({ pops, defaultRegion: charter.defaultRegion, rows, overflow }, input.holders);
  }

  /** The table as plain data for another thread, without `holders`. */
  toData(): RoutingData {
    const { pops, overflow } = this;
    return { pops, defaultRegion: this.#defaultRegion, rows: this.#rows, overflow };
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
      preferred: () => undefined,
      epoch: 0,
    });
  }

  /**
   * Returns the PoPs for a client, best first. `turn` must rise with each response, so that overflow is spread. Unknown
   * regions use the default region. Unknown sites have no PoPs.
   */
  choose(region: RegionId, target: RoutingTarget, turn = 0): readonly RoutingPop[] {
    const row = this.#row(region, target.site);
    if (!row) return [];
    const first = this.#first(row, target.key16, turn);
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
    const first = this.#first(row, key16, turn);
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
    if (tierOf(this.#pop(nearest)) > tierOf(this.#pop(first))) return -1;
    return distanceTo(row, nearest) - distanceTo(row, first) <= FAMILY_DETOUR_MS ? nearest : -1;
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
  #first(row: Row, key16: Key16 | undefined, turn: number): number {
    const ofSite = row.schedule ? row.schedule[turn % TURNS] : row.order[0];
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
      if (at === undefined || distanceTo(row, at) > limit || tierOf(this.#pop(at)) !== 0) continue;
      // An overloaded PoP gets only a part of these requests too. The rest goes to the next one, or to the site's PoP.
      const keep = this.#keep[at] ?? 1;
      if (keep < 1 && (turn * GOLDEN) % 1 >= keep) continue;
      if (best < 0 || distanceTo(row, at) < distanceTo(row, best)) best = at;
    }
    return best < 0 ? ofSite : best;
  }
}

/** 0: available; 1: draining, used if no PoP is available; 2: sick or unreachable, used if there is no other. */
type Tier = 0 | 1 | 2;

function tierOf(pop: RoutingPop): Tier {
  if (pop.state === 'sick' || !pop.reachable) return 2;
  return pop.state === 'drain' ? 1 : 0;
}

interface Candidate {
  readonly index: number;
  readonly pop: RoutingPop;
  readonly tier: Tier;
  readonly hash: number;
}

/** A row without a schedule. */
interface Seed {
  readonly site: SiteId;
  readonly region: RegionId;
  readonly row: Row;
  /** The PoP that would be first if it were available. */
  readonly lost: number | undefined;
}

function seedsOf(input: RoutingInput, candidates: readonly Candidate[]): Seed[] {
  const { charter } = input;
  const regions = new Set([...charter.regions, charter.defaultRegion]);
  const byId = new Map<string, Candidate>(candidates.map((one) => [one.pop.id, one]));
  // Most sites allow the same PoPs, so these rows are shared.
  const bases = new Map<string, Row>();
  // The same rows as if all PoPs were available. Only needed while one is not.
  const healthy = candidates.map((one): Candidate => ({ ...one, tier: 0 }));
  const healthyBases = candidates.some(({ tier }) => tier !== 0) ? new Map<string, Row>() : undefined;
  return charter.sites.flatMap((site) => {
    const allow = site.allow.includes('*') ? undefined : new Set(site.allow);
    return [...regions].map((region): Seed => {
      const key = `${region} ${allow ? [...allow].join(' ') : '*'}`;
      const base = bases.get(key) ?? baseOf(charter, region, candidates, allow);
      bases.set(key, base);
      const preferred = byId.get(input.preferred(site.id, region) ?? '');
      const order = orderOf(base, `${site.id} ${region}`, candidates, preferred);
      let lost: number | undefined;
      if (healthyBases && base.available > 0) {
        const home = healthyBases.get(key) ?? baseOf(charter, region, healthy, allow);
        healthyBases.set(key, home);
        const [first] = orderOf(
          home,
          `${site.id} ${region}`,
          healthy,
          preferred && { ...preferred, tier: 0 },
        );
        if (first !== undefined && candidates[first]?.tier !== 0) lost = first;
      }
      return { site: site.id, region, row: { ...base, order }, lost };
    });
  });
}

/** The PoPs for a region, by tier and distance. */
function baseOf(
  charter: RoutingInput['charter'],
  region: RegionId,
  candidates: readonly Candidate[],
  allow: ReadonlySet<string> | undefined,
): Row {
  const seed = hash32(region);
  const all = candidates.map(({ index, pop, tier, hash }) => {
    const isAllowed = !allow || allow.has(pop.name);
    const distance = isAllowed ? distanceMs(charter, region, pop.name, pop.region) : Number.POSITIVE_INFINITY;
    return { index, id: pop.id, tier, distance, rank: mix32(hash ^ seed) };
  });
  const allowed = all.filter(({ distance }) => Number.isFinite(distance));
  const usable = allowed.filter(({ tier }) => tier !== 2);
  const chosen = usable.length > 0 ? usable : allowed;
  chosen.sort(
    (a, b) => a.tier - b.tier || a.distance - b.distance || a.rank - b.rank || (a.id < b.id ? -1 : 1),
  );
  return {
    order: Uint16Array.from(chosen, ({ index }) => index),
    available: chosen.filter(({ tier }) => tier === 0).length,
    distances: Float64Array.from(all, ({ distance }) => distance),
  };
}

/**
 * The order for one site: the preferred PoP first, if it is near enough. Otherwise, the sites of a region are
 * distributed over equally near PoPs by a hash of `name`. Each site stays with one of them, so that caches stay warm.
 */
function orderOf(
  base: Row,
  name: string,
  candidates: readonly Candidate[],
  preferred: Candidate | undefined,
): Uint16Array {
  const order = Uint16Array.from(base.order);
  const [first] = order;
  const nearest = first === undefined ? undefined : candidates[first];
  if (!nearest) return order;
  const distance = distanceTo(base, nearest.index);
  let chosen = nearest.index;
  if (preferred?.tier === nearest.tier && distanceTo(base, preferred.index) - PREFER_SHARE_MS <= distance) {
    chosen = preferred.index;
  } else {
    const seed = hash32(name);
    let least = Number.POSITIVE_INFINITY;
    for (const index of order) {
      const candidate = candidates[index];
      if (candidate?.tier !== nearest.tier || distanceTo(base, index) !== distance) break;
      const rank = mix32(candidate.hash ^ seed);
      if (rank >= least) continue;
      least = rank;
      chosen = index;
    }
  }
  order.copyWithin(1, 0, order.indexOf(chosen));
  order[0] = chosen;
  return order;
}
