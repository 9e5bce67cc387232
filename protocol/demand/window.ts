import { BoundedMap } from '../core/bounded-map.ts';
import type { Key16, PopId, RegionId, SiteId } from '../core/ids.ts';
import { isSizeOfHead } from '../core/slices.ts';
import { SpaceSaving } from './space-saving.ts';
import { type Capacities, clientBit, type Summary, type SummaryResource } from './summary.ts';
import { Visits } from './visits.ts';

/** Number of (resource, region) pairs that one window counts: twice as many as fit into a summary of 64 KiB. */
const PAIRS_MAX = 4096;
/** Number of client prefixes that must request a URL with a query before a summary lists it. It could be personal. */
export const QUERY_PREFIXES_MIN = 3;
/** Maximum number of resources with a query whose client prefixes are counted. */
const QUERIES_MAX = 16_384;
/** Maximum number of pairs of co-requested files that one window counts, and that its summary lists. */
const CO_REQUESTS_COUNTED = 8_192;
const CO_REQUESTED_MAX = 2_048;

/** A request that was served by the edge or read from a log. */
export interface Observation {
  readonly key16: Key16;
  readonly site: SiteId;
  /** Region of the client; that of the PoP if it is unknown. */
  readonly region: RegionId;
  /** Number of bytes sent. */
  readonly bytes: number;
  /** Size of the whole representation, bytes; 0 if unknown. */
  readonly size: number;
  /** 32-bit hash of the client's /24 or /48. The address itself is not kept. */
  readonly clientPrefix: number;
  /** Demand time, Unix ms. */
  readonly at: number;
  /** Whether other clients can reuse the response. If not, the request counts, but no summary lists it. */
  readonly shareable: boolean;
  /** Whether the client waited for its own request to the origin. */
  readonly askedOrigin?: boolean;
  /** Whether the request was a miss, or the first use of a proactive replica. */
  readonly isCold?: boolean;
  /** Whether the key has a query. A summary lists it only after requests from `QUERY_PREFIXES_MIN` client prefixes. */
  readonly query?: boolean;
  /** Index in `KINDS`; 0 if unknown. */
  readonly kind?: number;
  /** See `depthOf`; 0 by default. */
  readonly depth?: number;
  /** For a slice that was read whole, the key of its file. A small range, as of a map, says nothing about the bytes before it. */
  readonly file?: Key16 | undefined;
  /** See `groupOfKey`; 0 if unknown. */
  readonly group?: number;
  /** Number of equal requests that this stands for; 1 by default. */
  readonly count?: number;
}

interface PairData {
  bytes: number;
  size: number;
  site: SiteId;
  kind: number;
  depth: number;
  group: number;
  low: number;
  high: number;
}

/**
 * Counts the requests of one PoP since the last `close`. The most frequent (resource, region) pairs are counted one by
 * one, the rest only in total. A pair's count may be N / 4096 too high; the summary subtracts this error, so that it
 * never overstates demand.
 */
export class DemandWindow {
  readonly #pop: PopId;
  readonly #pairs = new SpaceSaving<PairData>(PAIRS_MAX, () => ({
    bytes: 0,
    size: 0,
    site: '' as SiteId,
    kind: 0,
    depth: 0,
    group: 0,
    low: 0,
    high: 0,
  }));
  /** The greatest depth that clients have read of each sliced file. */
  readonly #depths = new BoundedMap<Key16, number>(PAIRS_MAX);
  readonly #visits = new Visits<Key16>();
  /** Number of visits that requested one resource after another, by the keys of both. */
  readonly #coRequested = new Map<string, number>();
  /**
   * Client prefixes by resource with a query. When there are enough, the list is emptied and the resource may be
   * listed.
   */
  readonly #queries = new BoundedMap<Key16, number[]>(QUERIES_MAX);
  #sequence: number;
  #from: number;
  #requests = 0;
  #bytes = 0;

  /**
   * @param sequence number of the first window. Must be higher than those before a restart, such as a Unix time in s.
   */
  constructor(pop: PopId, from: number, sequence: number) {
    this.#pop = pop;
    this.#from = Math.trunc(from);
    this.#sequence = sequence;
  }

  get from(): number {
    return this.#from;
  }

  /** Dates the window anew if the clock has stepped by more than the `elapsedMs` that it has really lasted until `at`. */
  followClock(at: number, elapsedMs: number): void {
    if (Math.abs(at - elapsedMs - this.#from) > elapsedMs)
      this.#from = Math.max(0, Math.trunc(at - elapsedMs));
  }

  observe(seen: Observation): void {
    const { count: requests = 1 } = seen;
    this.#requests += requests;
    this.#bytes += requests * seen.bytes;
    if (!seen.shareable || (seen.query === true && !this.#queryShared(seen.key16, seen.clientPrefix))) return;
    const { data } = this.#pairs.add(seen.key16 + seen.region, requests);
    data.bytes += requests * seen.bytes;
    // Responses to HEAD, and those with status 206 or 304, do not contain the whole representation.
    data.size = Math.max(data.size, seen.size);
    data.site = seen.site;
    if (seen.kind !== undefined) data.kind = seen.kind;
    data.depth = seen.depth ?? 0;
    if (seen.file && data.depth > (this.#depths.get(seen.file) ?? 0)) this.#depths.set(seen.file, data.depth);
    if (seen.group !== undefined) data.group = seen.group;
    const [low, high] = clientBit(seen.clientPrefix);
    data.low = (data.low | low) >>> 0;
    data.high = (data.high | high) >>> 0;
    for (const leader of this.#visits.add(seen.clientPrefix, seen.key16, seen.at / 1000) ?? []) {
      const pair = leader + seen.key16;
      const count = this.#coRequested.get(pair) ?? 0;
      if (count > 0 || this.#coRequested.size < CO_REQUESTS_COUNTED) this.#coRequested.set(pair, count + 1);
    }
  }

  /** Ends the window at `at`, demand time in ms, and starts the next one. Returns its summary. */
  close(at: number, capacities: Capacities, rateSums: readonly number[] = []): Summary {
    const byKey = new Map<
      Key16,
      PairData & { count: number; regions: SummaryResource['regions'][number][] }
    >();
    let counted = 0;
    let countedBytes = 0;
    for (const { key, count, error, data } of this.#pairs.entries()) {
      const certain = count - error;
      if (certain <= 0) continue;
      const key16 = key.slice(0, 32) as Key16;
      const resource = byKey.getOrInsertComputed(key16, () => ({ ...data, count: 0, regions: [] }));
      if (isSizeOfHead(data.size)) resource.depth = this.#depths.get(key16) ?? 0;
      resource.count += certain;
      resource.size = Math.max(resource.size, data.size);
      resource.low = (resource.low | data.low) >>> 0;
      resource.high = (resource.high | data.high) >>> 0;
      resource.regions.push({ region: key.slice(32) as RegionId, count: certain, bytes: data.bytes });
      counted += certain;
      countedBytes += data.bytes;
    }
    const order = [...byKey].sort(([a, x], [b, y]) => y.count - x.count || (a < b ? -1 : 1));
    const index = new Map(order.map(([key16], i) => [key16, i]));
    const summary: Summary = {
      pop: this.#pop,
      sequence: this.#sequence,
      from: this.#from,
      to: Math.max(Math.trunc(at), this.#from + 1),
      requests: this.#requests,
      bytes: this.#bytes,
      tail: {
        requests: Math.max(0, this.#requests - counted),
        bytes: Math.max(0, this.#bytes - countedBytes),
      },
      capacities,
      rateSums,
      resources: order.map(([key16, data]) => ({
        key16,
        site: data.site,
        size: data.size,
        kind: data.kind,
        ...(data.depth > 0 && { depth: data.depth }),
        group: data.group,
        clients: [data.low, data.high],
        regions: data.regions,
      })),
      coRequested: this.#takeCoRequests(index),
    };
    this.#pairs.clear();
    // A download counts when it ends, which may be some windows after its first slices.
    for (const key16 of byKey.keys()) this.#depths.delete(key16);
    this.#from = summary.to;
    this.#sequence += 1;
    this.#requests = 0;
    this.#bytes = 0;
    return summary;
  }

  /** Removes and returns the most frequent pairs of co-requested files, as indices into the summary. */
  #takeCoRequests(places: ReadonlyMap<Key16, number>): Summary['coRequested'] {
    const pairs = [...this.#coRequested].flatMap(([pair, count]) => {
      const leader = places.get(pair.slice(0, 32) as Key16);
      const follower = places.get(pair.slice(32) as Key16);
      return leader === undefined || follower === undefined ? [] : [[leader, follower, count] as const];
    });
    this.#coRequested.clear();
    return pairs.sort((a, b) => b[2] - a[2] || a[0] - b[0] || a[1] - b[1]).slice(0, CO_REQUESTED_MAX);
  }

  /** Whether enough client prefixes have requested a resource with a query, including `prefix`. */
  #queryShared(key16: Key16, prefix: number): boolean {
    let prefixes = this.#queries.get(key16);
    if (prefixes?.length === 0) return true;
    if (prefixes === undefined) {
      prefixes = [];
      this.#queries.set(key16, prefixes);
    }
    if (!prefixes.includes(prefix)) prefixes.push(prefix);
    if (prefixes.length < QUERY_PREFIXES_MIN) return false;
    this.#queries.set(key16, []);
    return true;
  }
}
