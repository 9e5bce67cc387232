import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { mix32 } from '../../../protocol/core/math/rendezvous.ts';
import { SLICE_BYTES } from '../../../protocol/core/slices.ts';
import {
  type FetchSource,
  fastestShield,
  fetchMs,
  peerSource,
  type Shield,
  shieldedMs,
  sourceOfMiss,
  waitsForHome,
} from '../../../protocol/placement/miss-cost.ts';
import { SIZES_MAX } from '../../../protocol/placement/size-guesses.ts';
import { SimulatedCache } from './cache.ts';
import { LeastRecentlyUsed } from './eviction-order.ts';
import type { Layout } from './layout.ts';
import { OriginWindows } from './origin-windows.ts';

/** Mean time until a PoP tells its peers what it has stored, ms: half the interval of its catalogue. */
const ANNOUNCE_MS = 100;
/** Size above which one PoP fetches a new file for all, however far away it is, bytes. */
const LARGE_BYTES = 8 * SLICE_BYTES;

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

/** Where a PoP turns for what it lacks: to the origin, to one cache beside the origin, or to the other PoPs first. */
export type SimulatedUpstream = 'origin' | 'shield' | 'peers';

/** What a PoP asks for. Times are in seconds. */
export interface Need {
  readonly pop: number;
  readonly resource: number;
  /** Bytes of the body; 0 for a revalidation. */
  readonly size: number;
  readonly at: number;
  /** Whether no client waits, so that the origin is spared whatever that takes. */
  readonly prefersPeers: boolean;
}

/** How a PoP gets a response. */
export interface SimulatedDelivery {
  /** Time to the last byte. */
  readonly ms: number;
  readonly asksOrigin: boolean;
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
  readonly #upstream: SimulatedUpstream;
  readonly #origins: readonly FetchSource[];
  /** The peers of each PoP, nearest first. */
  readonly #neighbors: readonly (readonly Neighbor[])[];
  readonly #shield: SimulatedCache | undefined;
  /** The PoPs through which each PoP could reach the origin. */
  readonly #ways: readonly (readonly Shield[])[];
  /** The sizes of the last misses. The daemon knows better, because it tells kinds of URLs apart. */
  readonly #sizes: number[] = [];
  readonly #windows = new OriginWindows();

  constructor(
    options: SourcesOptions,
    upstream: SimulatedUpstream,
    sizes: Float64Array,
    caches: readonly SimulatedCache[],
  ) {
    const { originMs, thinkMs, distances, fetchRate, originPrice = 0, storage } = options;
    const byteMs = 1000 / fetchRate;
    this.#options = options;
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
    this.#ways = caches.map((_, pop) =>
      this.#origins
        .map((origin, other) => ({ origin, peer: peerSource(distances[pop]?.[other] ?? 0, byteMs) }))
        .filter((way) => fastestShield([way], this.origin(pop), [SLICE_BYTES])),
    );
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
    return this.#upstream === 'peers' ? this.#amongPeers(need) : this.#fromOrigin(need, 0);
  }

  /** Asks the origin, whatever other caches have. */
  direct(need: Need): SimulatedDelivery {
    return this.#fromOrigin(need, 0);
  }

  #fromOrigin({ pop, size, at }: Need, delayMs: number, way?: Shield): SimulatedDelivery {
    const expiresAt = at + delayMs / 1000 + (this.#options.lifetimeS ?? Number.POSITIVE_INFINITY);
    const ms = way ? shieldedMs(way, size) : this.#windows.fetch(pop, this.origin(pop), size, at);
    return { ms: delayMs + ms, asksOrigin: true, isFromCache: way !== undefined, expiresAt };
  }

  /** Takes the way through another PoP if that is expected to be faster. */
  #forClient(need: Need, delayMs: number, isHeld: boolean): SimulatedDelivery {
    const { pop, size, prefersPeers } = need;
    const usesShields = (this.#options.shield ?? 'auto') === 'auto';
    if (prefersPeers || size === 0 || !usesShields) return this.#fromOrigin(need, delayMs);
    const way = fastestShield(this.#ways[pop] ?? [], this.origin(pop), isHeld ? [size] : this.#sizes);
    if (this.#sizes.push(size) > SIZES_MAX) this.#sizes.shift();
    return this.#fromOrigin(need, delayMs, way);
  }

  /** The shield saves the time that the origin takes, but not the way. As with nginx, the lifetime starts again. */
  #throughShield(need: Need, shield: SimulatedCache): SimulatedDelivery {
    const { pop, resource, at } = need;
    const { firstByteMs, roundTripMs } = this.origin(pop);
    const direct = { ...this.#fromOrigin(need, 0), isFromCache: true };
    if (shield.has(resource) && at < shield.expiresAt(resource)) {
      shield.order.used(resource);
      return { ...direct, ms: direct.ms - (firstByteMs - roundTripMs), asksOrigin: false };
    }
    shield.expect(resource, at, direct.expiresAt);
    shield.store(resource);
    return direct;
  }

  #amongPeers(need: Need): SimulatedDelivery {
    const { pop, resource, size, at } = need;
    const { shield = 'auto', distances } = this.#options;
    const origin = this.origin(pop);
    const prefersPeers = need.prefersPeers || shield === 'home';
    const isWorthAsking = ({ source }: Neighbor) =>
      prefersPeers || sourceOfMiss(source, origin, size) === source;
    const fetchers = this.#neighbors[pop]!.filter(
      ({ cache }) => (cache.has(resource) || cache.ordered.has(resource)) && at < cache.expiresAt(resource),
    );
    const holder = fetchers.find(
      ({ cache, source }) => cache.readyAt(resource) + (ANNOUNCE_MS + source.roundTripMs / 2) / 1000 <= at,
    );
    if (holder && isWorthAsking(holder)) return this.#fromPeer(need, holder, 0);
    if (holder || shield === 'off') return this.#forClient(need, 0, holder !== undefined);
    // The home PoP of the resource knows who is fetching it, but asking takes a round trip.
    const homeMs = distances[pop]?.[mix32(resource) % distances.length] ?? 0;
    const isLarge = size > LARGE_BYTES;
    // A PoP only guesses the size of a new file, and guesses low.
    if (!prefersPeers && !isLarge && !waitsForHome(homeMs, origin, 0)) return this.#forClient(need, 0, false);
    const fetcher = isLarge
      ? fetchers.sort((a, b) => a.cache.readyAt(resource) - b.cache.readyAt(resource))[0]
      : fetchers.find(isWorthAsking);
    return fetcher ? this.#fromPeer(need, fetcher, homeMs) : this.#forClient(need, homeMs, false);
  }

  /** A peer that is still fetching passes each slice on when it is complete. */
  #fromPeer({ resource, size, at }: Need, { cache, source }: Neighbor, delayMs: number): SimulatedDelivery {
    const readyMs = 1000 * (cache.readyAt(resource) - at) - source.roundTripMs / 2;
    const lastSliceMs = readyMs + fetchMs(source, Math.min(size, SLICE_BYTES));
    const ms = Math.max(delayMs + fetchMs(source, size), lastSliceMs);
    return { ms, asksOrigin: false, isFromCache: true, expiresAt: cache.expiresAt(resource) };
  }
}
