import type { EvictionOrder } from './eviction-order.ts';
import type { Trace } from './trace.ts';

/** Capacities and latencies of the replayed PoPs. */
export interface ReplayOptions {
  /** Storage of each PoP, bytes. */
  readonly storage: number;
  /** Bytes per second that a PoP may spend on copies. */
  readonly bandwidth: number;
  /** Round trips between PoPs, ms. */
  readonly distances: readonly (readonly number[])[];
  /** Round trip from clients to their PoP, ms. */
  readonly clientMs: number;
  /** Time to the first byte of the origin, ms. */
  readonly originMs: number;
  /** See `Site.originPrice`. */
  readonly originPrice?: number;
  /** Bytes per second of one transfer from another PoP or from the origin. */
  readonly fetchRate: number;
}

/** A caching policy. It learns of requests when they arrive, never before. */
export interface Policy {
  readonly name: string;
  /** Whether a miss is fetched from the nearest PoP that stores the response. Otherwise, it goes to the origin. */
  readonly usesPeers: boolean;
  /** Called once for each PoP, before the first request. */
  createOrder(pop: number, replay: Replay): EvictionOrder;
  /** Called before each request. */
  advance?(now: number, replay: Replay): void;
  /** Called when a request arrives, before its response is stored. `index` is its position in the trace. */
  requested?(index: number, replay: Replay): void;
  /** Called after each request. */
  served?(index: number, replay: Replay): void;
}

export interface PolicyOutcome {
  readonly policy: string;
  readonly hitRatio: number;
  readonly byteHitRatio: number;
  /** First requests for a resource at a PoP that were misses, and those for which a copy was stored. */
  readonly coldMisses: number;
  readonly coldMissesAvoided: number;
  readonly originBytes: number;
  readonly peerBytes: number;
  /** Bytes that were copied before a client requested them at that PoP, and those that no client requested later. */
  readonly prefetchedBytes: number;
  readonly wastedBytes: number;
  readonly latencyMs: {
    readonly mean: number;
    readonly p50: number;
    readonly p95: number;
    readonly p99: number;
  };
}

/** A copy on its way to a PoP. */
interface Transfer {
  readonly pop: number;
  readonly resource: number;
  readonly arrivesAt: number;
}

/** The cache of one PoP. */
class PopStorage {
  /** Stored resources in no particular order. */
  readonly stored: number[] = [];
  readonly order: EvictionOrder;
  readonly copies = new Set<number>();
  /** Time at which all ordered copies will have been sent, s. */
  busyUntil = 0;
  readonly #places: Int32Array;
  readonly #sizes: Float64Array;
  readonly #budget: number;
  #bytes = 0;

  constructor(sizes: Float64Array, budget: number, order: EvictionOrder) {
    this.order = order;
    this.#places = new Int32Array(sizes.length).fill(-1);
    this.#sizes = sizes;
    this.#budget = budget;
  }

  has(resource: number): boolean {
    return this.#places[resource] !== -1;
  }

  store(resource: number): void {
    const size = this.#sizes[resource] ?? 0;
    if (size > this.#budget || this.has(resource)) return;
    this.#places[resource] = this.stored.length;
    this.stored.push(resource);
    this.#bytes += size;
    this.order.stored(resource, size);
    while (this.#bytes > this.#budget) {
      const victim = this.order.victim(this.stored);
      if (victim === undefined) return;
      this.#evict(victim);
    }
  }

  #evict(resource: number): void {
    const place = this.#places[resource] ?? 0;
    const last = this.stored.pop() ?? resource;
    if (last !== resource) {
      this.stored[place] = last;
      this.#places[last] = place;
    }
    this.#places[resource] = -1;
    this.#bytes -= this.#sizes[resource] ?? 0;
    this.order.evicted(resource);
  }
}

/** Replays a trace under one policy. Each PoP has a cache of its own, and copies take time to arrive. */
export class Replay {
  readonly trace: Trace;
  readonly options: ReplayOptions;
  /** Time of the current request, s. */
  now = 0;
  readonly #policy: Policy;
  readonly #pops: readonly PopStorage[];
  /** The peers of each PoP, nearest first. */
  readonly #neighbors: readonly (readonly { readonly pop: number; readonly ms: number }[])[];
  /** Copies in flight, by descending arrival time. */
  readonly #transfers: Transfer[] = [];
  readonly #inTransit: readonly Map<number, Transfer>[];
  /** For each resource and PoP: 1 if the PoP has received a request for the resource. */
  readonly #requested: Uint8Array;
  readonly #latencies: Float32Array;
  readonly #sums = { hits: 0, hitBytes: 0, cold: 0, avoided: 0, origin: 0, peer: 0, copied: 0, used: 0 };

  constructor(trace: Trace, options: ReplayOptions, policy: Policy) {
    const pops = Array.from({ length: trace.pops }, (_, pop) => pop);
    this.trace = trace;
    this.options = options;
    this.#policy = policy;
    this.#neighbors = pops.map((pop) =>
      pops
        .filter((other) => other !== pop)
        .map((other) => ({ pop: other, ms: options.distances[pop]?.[other] ?? options.originMs }))
        .sort((a, b) => a.ms - b.ms),
    );
    this.#inTransit = pops.map(() => new Map());
    this.#requested = new Uint8Array(trace.sizes.length * trace.pops);
    this.#latencies = new Float32Array(trace.requests);
    this.#pops = pops.map(
      (pop) => new PopStorage(trace.sizes, options.storage, policy.createOrder(pop, this)),
    );
  }

  /** Whether a PoP stores the resource or is receiving a copy of it. */
  has(pop: number, resource: number): boolean {
    return this.#pops[pop]?.has(resource) === true || this.#inTransit[pop]?.has(resource) === true;
  }

  stored(pop: number): readonly number[] {
    return this.#pops[pop]?.stored ?? [];
  }

  /** Round trip to the nearest other PoP that stores the resource, ms; undefined if there is none. */
  peerMs(pop: number, resource: number): number | undefined {
    return this.#neighbors[pop]?.find((neighbor) => this.#pops[neighbor.pop]?.has(resource))?.ms;
  }

  /** Starts to copy a resource to a PoP, after the copies that this PoP ordered before. */
  copy(pop: number, resource: number): void {
    const storage = this.#pops[pop];
    if (!storage || this.has(pop, resource)) return;
    const size = this.trace.sizes[resource] ?? 0;
    storage.busyUntil = Math.max(storage.busyUntil, this.now) + size / this.options.bandwidth;
    const fetchS = this.#fetch(resource, this.peerMs(pop, resource)) / 1000;
    const arrivesAt = Math.max(storage.busyUntil, this.now + fetchS);
    const transfer = { pop, resource, arrivesAt };
    this.#inTransit[pop]?.set(resource, transfer);
    const place = this.#transfers.findLastIndex((other) => other.arrivesAt >= arrivesAt);
    this.#transfers.splice(place + 1, 0, transfer);
    this.#sums.copied += size;
    storage.copies.add(resource);
  }

  run(progress: (share: number) => void = () => undefined): PolicyOutcome {
    const { requests, at } = this.trace;
    const step = Math.ceil(requests / 100);
    for (let index = 0; index < requests; index += 1) {
      if (index % step === 0) progress(index / requests);
      this.now = at[index] ?? 0;
      this.#receiveCopies();
      this.#policy.advance?.(this.now, this);
      this.#policy.requested?.(index, this);
      this.#serve(index);
      this.#policy.served?.(index, this);
    }
    return this.#outcome();
  }

  #receiveCopies(): void {
    for (;;) {
      const next = this.#transfers.at(-1);
      if (!next || next.arrivesAt > this.now) return;
      this.#transfers.pop();
      this.#inTransit[next.pop]?.delete(next.resource);
      this.#pops[next.pop]?.store(next.resource);
    }
  }

  #serve(index: number): void {
    const resource = this.trace.resource[index] ?? 0;
    const pop = this.trace.pop[index] ?? 0;
    const size = this.trace.sizes[resource] ?? 0;
    const storage = this.#pops[pop];
    if (!storage) return;
    const isHit = storage.has(resource);
    const pair = resource * this.trace.pops + pop;
    if (this.#requested[pair] === 0) {
      this.#requested[pair] = 1;
      if (isHit) this.#sums.avoided += 1;
      else this.#sums.cold += 1;
    }
    if (storage.copies.delete(resource)) this.#sums.used += size;
    let waitMs = 0;
    if (isHit) {
      this.#sums.hits += 1;
      this.#sums.hitBytes += size;
      storage.order.used(resource);
    } else {
      const transfer = this.#inTransit[pop]?.get(resource);
      if (transfer) waitMs = (transfer.arrivesAt - this.now) * 1000;
      else {
        waitMs = this.#fetch(resource, this.#policy.usesPeers ? this.peerMs(pop, resource) : undefined);
        storage.store(resource);
      }
    }
    this.#latencies[index] = this.options.clientMs + waitMs;
  }

  /** Counts a transfer and returns its duration, ms. It comes from the origin if there is no `peerMs`. */
  #fetch(resource: number, peerMs: number | undefined): number {
    const size = this.trace.sizes[resource] ?? 0;
    if (peerMs === undefined) this.#sums.origin += size;
    else this.#sums.peer += size;
    return (peerMs ?? this.options.originMs) + (1000 * size) / this.options.fetchRate;
  }

  #outcome(): PolicyOutcome {
    const { requests, bytes } = this.trace;
    const { hits, hitBytes, cold, avoided, origin, peer, copied, used } = this.#sums;
    const sorted = this.#latencies.sort();
    const quantile = (q: number) => Math.round(sorted[Math.floor(q * (sorted.length - 1))] ?? 0);
    const mean = sorted.reduce((sum, ms) => sum + ms, 0) / Math.max(1, requests);
    const ratio = (part: number, whole: number) => Math.round((10_000 * part) / Math.max(1, whole)) / 10_000;
    return {
      policy: this.#policy.name,
      hitRatio: ratio(hits, requests),
      byteHitRatio: ratio(hitBytes, bytes),
      coldMisses: cold,
      coldMissesAvoided: avoided,
      originBytes: origin,
      peerBytes: peer,
      prefetchedBytes: copied,
      wastedBytes: copied - used,
      latencyMs: {
        mean: Math.round(mean * 10) / 10,
        p50: quantile(0.5),
        p95: quantile(0.95),
        p99: quantile(0.99),
      },
    };
  }
}
