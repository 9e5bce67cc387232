import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import {
  type FetchSource,
  fetchMs,
  peerSource,
  sourceOfMiss,
  transferMs,
} from '../../../protocol/placement/miss-cost.ts';
import { rankParents, throughParent, whyParent } from '../../../protocol/placement/parents.ts';
import { SIZES_MAX } from '../../../protocol/placement/size-guesses.ts';
import { SimulatedCache } from './cache.ts';
import { LeastRecentlyUsed } from './eviction-order.ts';
import type { Layout } from './layout.ts';
import { OriginWindows } from './origin-windows.ts';
import { isSlice, isSlicedFile } from './slices.ts';
import type { Trace } from './trace.ts';

/** Mean time until a PoP tells its peers what it has stored, ms: half the interval of its catalogue. */
const ANNOUNCE_MS = 100;
const RANKINGS = 64;

export interface SourcesOptions extends Layout {
  /** Storage of each PoP, bytes. */
  readonly storage: number;
  /** See `Site.originPrice`. */
  readonly originPrice?: number;
  /** See `Site.shield`. Default: auto. */
  readonly shield?: Site['shield'];
  /** Time for which a response is fresh, s. By default, none expires. */
  readonly lifetimeS?: number;
}

/**
 * Where a PoP turns for what it lacks: to the origin, to one cache beside the origin, first to the PoPs that store it, or
 * also to a parent.
 */
export type SimulatedUpstream = 'origin' | 'shield' | 'holders' | 'peers';

/** What a PoP asks for. Times are in seconds. */
export interface Need {
  readonly pop: number;
  readonly resource: number;
  /** Bytes of the body; 0 for a revalidation. */
  readonly size: number;
  readonly at: number;
  /** Whether no client waits, so that the origin is spared whatever that takes. */
  readonly prefersPeers: boolean;
  /** Bytes of earlier pieces that the same request lacks. With reading ahead, all arrive like one body. */
  readonly queued?: number;
  /** The PoP to which the origin is sending the whole range, because the head was missing too. */
  readonly via?: number | undefined;
}

/** How a PoP gets a response. */
export interface SimulatedDelivery {
  /** Time to the last byte. */
  readonly ms: number;
  readonly asksOrigin: boolean;
  /** The PoP that asks the origin, unless a shield does. */
  readonly via?: number | undefined;
  /** Whether the bytes pass another cache. */
  readonly isFromCache: boolean;
  /** When the response expires, s. */
  readonly expiresAt: number;
}

interface Neighbor {
  readonly cache: SimulatedCache;
  readonly source: FetchSource;
}

/** The ways of a miss, with the daemon's own costs and choices. */
export class Sources {
  readonly #options: SourcesOptions;
  readonly #trace: Trace;
  readonly #upstream: SimulatedUpstream;
  readonly #origins: readonly FetchSource[];
  /** The peers of each PoP, nearest first. */
  readonly #neighbors: readonly (readonly Neighbor[])[];
  readonly #shield: SimulatedCache | undefined;
  readonly #caches: readonly SimulatedCache[];
  /** The PoP that has last requested each resource from the origin. */
  readonly #fetchedBy: Uint16Array;
  /** Orders in which the PoPs are parents. A resource takes one of them, as if by its hash. */
  readonly #rankings: readonly (readonly number[])[];
  /** The sizes of the last misses. The daemon knows better, because it tells kinds of URLs apart. */
  readonly #sizes: number[] = [];
  readonly #windows = new OriginWindows();

  constructor(
    options: SourcesOptions,
    upstream: SimulatedUpstream,
    trace: Trace,
    caches: readonly SimulatedCache[],
  ) {
    const { originMs, thinkMs, distances, fetchRate, originPrice = 0, storage } = options;
    const byteMs = 1000 / fetchRate;
    const { sizes } = trace;
    this.#options = options;
    this.#trace = trace;
    this.#upstream = upstream;
    this.#origins = originMs.map((firstByteMs) => ({
      kind: 'origin',
      firstByteMs,
      roundTripMs: Math.max(0, firstByteMs - thinkMs),
      byteMs,
      price: originPrice,
    }));
    this.#neighbors = caches.map((own, pop) =>
      caches
        .map((cache, other) => ({ cache, source: peerSource(distances[pop]?.[other] ?? 0, byteMs) }))
        .filter(({ cache }) => cache !== own)
        .sort((a, b) => a.source.roundTripMs - b.source.roundTripMs),
    );
    this.#caches = caches;
    this.#fetchedBy = new Uint16Array(sizes.length);
    const times = new Map(originMs.map((ms, pop) => [String(pop), ms]));
    this.#rankings = Array.from({ length: RANKINGS }, (_, at) => rankParents(String(at), times).map(Number));
    if (upstream === 'shield')
      this.#shield = new SimulatedCache(sizes, storage, new LeastRecentlyUsed(sizes.length));
  }

  origin(pop: number): FetchSource {
    return this.#origins[pop]!;
  }

  /** Returns the nearest other PoP that stores the resource. */
  nearestPeer(pop: number, resource: number): FetchSource | undefined {
    return this.#neighbors[pop]?.find(({ cache }) => cache.has(resource))?.source;
  }

  /** Whether another PoP has received all of a resource at a time, s, and it is still fresh. */
  isOffered(pop: number, resource: number, at: number): boolean {
    return this.#neighbors[pop]!.some(
      ({ cache }) => cache.has(resource) && cache.readyAt(resource) <= at && at < cache.expiresAt(resource),
    );
  }

  purgeShield(): void {
    this.#shield?.clear();
  }

  fetch(need: Need): SimulatedDelivery {
    if (this.#shield) return this.#throughShield(need, this.#shield);
    return this.#upstream === 'origin' ? this.fromOrigin(need) : this.#amongPeers(need);
  }

  /** Asks the origin, whatever other caches have. */
  fromOrigin({ pop, resource, size, at, queued = 0 }: Need): SimulatedDelivery {
    this.#fetchedBy[resource] = pop;
    // A slice lives as long as its head.
    const lifetimeS = isSlice(this.#trace, resource) ? undefined : this.#options.lifetimeS;
    const ms = this.#windows.fetch(pop, this.origin(pop), queued + size, at, queued > 0);
    return {
      ms,
      asksOrigin: true,
      via: pop,
      isFromCache: false,
      expiresAt: at + (lifetimeS ?? Number.POSITIVE_INFINITY),
    };
  }

  /** Asks the origin through a parent, which may be the PoP itself. */
  #through(parent: number, need: Need): SimulatedDelivery {
    const fetched = this.fromOrigin({ ...need, pop: parent });
    if (parent === need.pop) return fetched;
    return { ...fetched, ms: this.#peer(need.pop, parent).firstByteMs + fetched.ms, isFromCache: true };
  }

  /** Returns the parent of a miss, if it has one. */
  #parentOf({ pop, resource }: Need, isForced: boolean, sizes: readonly number[]): number | undefined {
    const origin = this.origin(pop);
    const file = this.#trace.slices?.fileOf[resource] ?? resource;
    const first = this.#rankings[file % RANKINGS]!.find((other) => {
      if (isForced || other === pop) return true;
      const peer = this.#peer(pop, other);
      const through = throughParent(peer, origin, origin.firstByteMs - this.origin(other).firstByteMs);
      return whyParent({ peer, through }, origin, sizes) !== undefined;
    });
    return first === pop ? undefined : first;
  }

  #peer(pop: number, other: number): FetchSource {
    return peerSource(this.#options.distances[pop]?.[other] ?? 0, this.origin(pop).byteMs);
  }

  /** The shield saves the time that the origin takes, but not the way. As with nginx, the lifetime starts again. */
  #throughShield(need: Need, shield: SimulatedCache): SimulatedDelivery {
    const { pop, resource, at } = need;
    const { firstByteMs, roundTripMs } = this.origin(pop);
    const direct = { ...this.fromOrigin(need), via: undefined, isFromCache: true };
    if (shield.has(resource) && at < shield.expiresAt(resource)) {
      shield.order.used(resource);
      return { ...direct, ms: direct.ms - (firstByteMs - roundTripMs), asksOrigin: false };
    }
    shield.expect(resource, at, direct.expiresAt);
    shield.store(resource);
    return direct;
  }

  #amongPeers(need: Need): SimulatedDelivery {
    const { pop, resource, size, at, queued = 0, via } = need;
    if (via !== undefined) return this.#through(via, need);
    const shield = this.#upstream === 'holders' ? 'off' : (this.#options.shield ?? 'auto');
    const file = this.#trace.slices?.fileOf[resource] ?? resource;
    const isPiece = size > 0 && isSlicedFile(this.#trace, file);
    // Choose the source of a piece for its whole file, because a distant peer only pays for a long body.
    const fileSize = isPiece ? this.#trace.slices!.fileSizes[file]! : size;
    const origin = this.origin(pop);
    const prefersPeers = need.prefersPeers || shield === 'home';
    const isWorthAsking = ({ source }: Neighbor) =>
      prefersPeers || sourceOfMiss(source, origin, fileSize) === source;
    const fetchers = this.#neighbors[pop]!.filter(
      ({ cache }) => (cache.has(resource) || cache.ordered.has(resource)) && at < cache.expiresAt(resource),
    );
    const holder = fetchers.find(
      ({ cache, source }) => cache.readyAt(resource) + (ANNOUNCE_MS + source.roundTripMs / 2) / 1000 <= at,
    );
    const fromPeer = ({ cache }: Neighbor, ms: number) => ({
      ms,
      asksOrigin: false,
      isFromCache: true,
      expiresAt: cache.expiresAt(resource),
    });
    if (holder && isWorthAsking(holder)) {
      const { source } = holder;
      // Each slice travels in one reply, on the connection that stays warm.
      return fromPeer(
        holder,
        isPiece ? source.firstByteMs + transferMs(source, queued + size) : fetchMs(source, size),
      );
    }
    const isDirect = shield === 'off' || (size === 0 && !need.prefersPeers);
    const sizes = holder || file !== resource ? [fileSize] : this.#sizes;
    const parent = isDirect ? undefined : this.#parentOf(need, prefersPeers, sizes);
    if (size > 0 && file === resource && this.#sizes.push(fileSize) > SIZES_MAX) this.#sizes.shift();
    const { firstByteMs, byteMs } = this.#peer(pop, parent ?? pop);
    // A parent shares what it is fetching for a child. The copy that it keeps afterwards is not simulated.
    const isFetching = !holder && this.#fetchedBy[resource] === (parent ?? pop);
    const shared = fetchers.find(({ cache }) => isFetching || cache === this.#caches[parent ?? pop]);
    if (shared) {
      const arrivalMs =
        1000 * (shared.cache.readyAt(resource) - at) - (parent === undefined ? shared.source.firstByteMs : 0);
      return fromPeer(shared, Math.max(firstByteMs + (queued + size) * byteMs, arrivalMs));
    }
    return this.#through(parent ?? pop, need);
  }
}
