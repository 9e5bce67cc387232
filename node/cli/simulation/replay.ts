import { fetchMs } from '../../../protocol/placement/miss-cost.ts';
import type { ReplicationKind } from '../../../protocol/placement/replication-accounts.ts';
import type { ReplicationOrder, Utility } from '../../../protocol/placement/utility.ts';
import { SimulatedCache } from './cache.ts';
import {
  AFTERMATH_S,
  type Aftermath,
  type Disruption,
  type DisruptionOptions,
  disruptionsOf,
} from './disruptions.ts';
import type { EvictionOrder } from './eviction-order.ts';
import {
  type Need,
  type SimulatedDelivery,
  type SimulatedUpstream,
  Sources,
  type SourcesOptions,
} from './sources.ts';
import type { Trace } from './trace.ts';

// The trace-driven cache simulator behind `presage simulate`. It estimates from an access log what Presage would gain
// over policies such as LRU with an origin shield. Hit ratios alone would favor replicating everything, so it also
// models latency, bandwidth and unused bytes.
//
// A client requests a file at PoP 0, and the policy replicates it to PoP 1, where it will arrive in two seconds. A
// request there after one second is no hit: it waits for the transfer, or goes to the origin if that is faster. A
// request after three seconds is a hit, and counts as an avoided cold miss.
//
// - Time comes from the log. No daemon runs, and only the sizes of bodies are kept.
// - The replications to one PoP queue for its bandwidth, and take storage only when they arrive.
// - Concurrent misses at a PoP are collapsed, and none of them counts as a hit.
// - Replicated bytes count as wasted unless a client requests them before their eviction.

/** Capacities, distances and settings of the replayed PoPs. */
export interface ReplayOptions extends SourcesOptions, DisruptionOptions {
  /** Bytes per second that a PoP may spend on replication. */
  readonly bandwidth: number;
  /** Time between two exchanges of summaries, s. Default: that of the charter. */
  readonly epochS?: number;
  /** Time at the start of the trace that is replayed, but not counted, s. */
  readonly warmUpS?: number;
  /** How many times as many files, requests and storage the CDN has as the log. Default: 1. */
  readonly scale?: number;
  /** Whether Presage warms after a disruption. Default: true. */
  readonly warms?: boolean;
}

/** A caching policy. It learns of requests when they arrive, never before. */
export interface Policy {
  readonly name: string;
  readonly upstream: SimulatedUpstream;
  /** Whether each request takes `workMs`. */
  readonly isPresage?: boolean;
  /** Called once for each PoP, before the first request. */
  createOrder(pop: number, replay: Replay): EvictionOrder;
  /** Called before each request. */
  advance?(now: number, replay: Replay): void;
  /** Called when a request arrives, before its response is stored. `index` is its position in the trace. */
  requested?(index: number, replay: Replay): void;
  /** Called after each request. */
  served?(index: number, replay: Replay): void;
  /** Called after the last request. */
  contributions?(): readonly Contribution[];
  /** Called for each PoP that a disruption has emptied. */
  emptied?(kind: Disruption['kind'], pop: number, lost: readonly number[], replay: Replay): void;
}

/** Effect of one kind of replication at all PoPs, since the end of the warm-up. */
export interface Contribution {
  readonly kind: ReplicationKind;
  readonly copies: number;
  readonly bytes: number;
  /** Replicas that a client requested, their size, and the time of the misses that they replaced. */
  readonly uses: number;
  readonly usedBytes: number;
  readonly savedMs: number;
}

export interface PolicyOutcome {
  readonly policy: string;
  /** Share of the requests that did not wait. One that waits for the fetch of another is no hit. */
  readonly hitRatio: number;
  readonly byteHitRatio: number;
  /** First requests for a resource at a PoP that were misses, and those for which a replica was stored. */
  readonly coldMisses: number;
  readonly coldMissesAvoided: number;
  readonly originBytes: number;
  readonly peerBytes: number;
  /** Bytes that were replicated ahead of demand, and those that no client requested before their eviction. */
  readonly prefetchedBytes: number;
  readonly wastedBytes: number;
  readonly latencyMs: {
    readonly mean: number;
    readonly p50: number;
    readonly p95: number;
    readonly p99: number;
  };
  /** Effect of proactive replication, by reason. Only Presage's policies report it. */
  readonly contributions?: readonly Contribution[];
  /** Missing without disruptions. */
  readonly aftermath?: Aftermath;
}

/** Counts since the end of the warm-up. */
export class Totals {
  requests = 0;
  bytes = 0;
  hits = 0;
  hitBytes = 0;
  coldMisses = 0;
  coldMissesAvoided = 0;
  /** Requests that waited while the origin was sending their resource to any PoP. */
  waitedForOrigin = 0;
  originRequests = 0;
  originBytes = 0;
  peerBytes = 0;
  copiedBytes = 0;
  usedBytes = 0;
  readonly aftermath = { requests: 0, hits: 0, ms: 0 };
}

/** Something that happens between two requests, such as the arrival of a replica. */
interface Event {
  readonly at: number;
  run(): void;
}

/** Replays a trace under one policy. Each PoP has a cache of its own, and every fetch takes time. */
export class Replay {
  readonly trace: Trace;
  readonly options: ReplayOptions;
  readonly sources: Sources;
  /** Time of the current request, s. */
  now = 0;
  totals = new Totals();
  readonly #policy: Policy;
  readonly #caches: readonly SimulatedCache[];
  /** By descending time. */
  readonly #events: Event[] = [];
  /** For each PoP, the end of the hour after its last disruption, s. */
  readonly #disruptedUntil: Float64Array;
  /** For each PoP, the time at which all ordered replicas will have been sent, s. */
  readonly #busyUntil: Float64Array;
  /** For each PoP, the replicas that no client has requested yet. */
  readonly #unused: readonly Set<number>[];
  /** For each resource and PoP: 1 if the PoP has received a request for the resource. */
  readonly #requested: Uint8Array;
  /** For each resource, the end of its last fetch from the origin, s. */
  readonly #originBusyUntil: Float64Array;
  readonly #latencies: Float32Array;

  constructor(trace: Trace, options: ReplayOptions, policy: Policy) {
    const { pops, sizes } = trace;
    this.trace = trace;
    this.options = options;
    this.#policy = policy;
    this.#busyUntil = new Float64Array(pops);
    this.#disruptedUntil = new Float64Array(pops);
    this.#unused = Array.from({ length: pops }, () => new Set());
    this.#requested = new Uint8Array(sizes.length * pops);
    this.#originBusyUntil = new Float64Array(sizes.length);
    this.#latencies = new Float32Array(trace.requests);
    this.#caches = Array.from(
      { length: pops },
      (_, pop) => new SimulatedCache(sizes, options.storage, policy.createOrder(pop, this)),
    );
    this.sources = new Sources(options, policy.upstream, sizes, this.#caches);
    for (const one of disruptionsOf(trace, options).reverse())
      this.schedule(one.at, () => this.#disrupt(one));
  }

  /** Runs an action at a time, s, before the requests of that time. */
  schedule(at: number, run: () => void): void {
    const place = this.#events.findLastIndex((other) => other.at > at);
    this.#events.splice(place + 1, 0, { at, run });
  }

  /** Returns when the last fetch of a resource at a PoP ends, s. */
  readyAt(pop: number, resource: number): number {
    return this.#caches[pop]!.readyAt(resource);
  }

  /** Whether a PoP stores the resource or is receiving it. */
  has(pop: number, resource: number): boolean {
    const cache = this.#caches[pop]!;
    return cache.has(resource) || cache.ordered.has(resource);
  }

  stored(pop: number): readonly number[] {
    return this.#caches[pop]!.stored;
  }

  /**
   * Starts to replicate a resource to a PoP, after its earlier transfers. With `neededSince`, the transfer has
   * begun at that time, and takes the way of a miss, because a client is about to request it.
   */
  copy(pop: number, resource: number, neededSince?: number): void {
    if (this.has(pop, resource)) return;
    const cache = this.#caches[pop]!;
    const size = this.trace.sizes[resource] ?? 0;
    const at = neededSince ?? this.now;
    const sentAt = Math.max(this.#busyUntil[pop] ?? 0, at) + size / this.options.bandwidth;
    this.#busyUntil[pop] = sentAt;
    this.#fetch({ pop, resource, size, at, prefersPeers: neededSince === undefined });
    const arrivesAt = Math.max(sentAt, cache.readyAt(resource));
    cache.expect(resource, arrivesAt, cache.expiresAt(resource));
    cache.ordered.add(resource);
    this.schedule(arrivesAt, () => {
      if (cache.ordered.delete(resource)) cache.store(resource);
    });
    this.totals.copiedBytes += size;
    this.#unused[pop]?.add(resource);
  }

  /** Copies the resource of an order, if there is one, and tells the `Utility` that gave it. */
  carryOut(pop: number, utility: Utility, order: ReplicationOrder | undefined, neededSince?: number): void {
    if (!order) return;
    this.copy(pop, order.resource, neededSince);
    utility.copied(order, this.now);
  }

  /** Renews a stored response at the time `at`, without a waiting client, if it would expire before `until`. */
  refresh(pop: number, resource: number, at: number, until: number): void {
    const cache = this.#caches[pop]!;
    if (!cache.has(resource) || cache.expiresAt(resource) > until) return;
    cache.expect(resource, cache.readyAt(resource), at + (this.options.lifetimeS ?? 0));
  }

  run(progress: (share: number) => void = () => undefined): PolicyOutcome {
    const { requests, at } = this.trace;
    const step = Math.ceil(requests / 100);
    const firstCounted = at.findIndex((time) => time >= (at[0] ?? 0) + (this.options.warmUpS ?? 0));
    for (let index = 0; index < requests; index += 1) {
      if (index % step === 0) progress(index / requests);
      if (index === firstCounted) this.#startCounting();
      this.#moveTo(at[index] ?? 0);
      this.#policy.advance?.(this.now, this);
      this.#policy.requested?.(index, this);
      this.#serve(index);
      this.#policy.served?.(index, this);
    }
    return this.#outcome();
  }

  #startCounting(): void {
    this.totals = new Totals();
    for (const copies of this.#unused) copies.clear();
  }

  #moveTo(now: number): void {
    for (let next = this.#events.at(-1); next && next.at <= now; next = this.#events.at(-1)) {
      this.#events.pop();
      this.now = Math.max(this.now, next.at);
      next.run();
    }
    this.now = now;
  }

  #disrupt({ kind, pops }: Disruption): void {
    if (kind === 'purge') this.sources.purgeShield();
    for (const pop of pops) {
      const cache = this.#caches[pop]!;
      const lost = [...cache.stored, ...cache.ordered];
      cache.clear();
      this.#unused[pop]?.clear();
      this.#disruptedUntil[pop] = this.now + AFTERMATH_S;
      this.#policy.emptied?.(kind, pop, lost, this);
    }
  }

  #serve(index: number): void {
    const { trace, totals } = this;
    const resource = trace.resource[index] ?? 0;
    const pop = trace.pop[index] ?? 0;
    const size = trace.sizes[resource] ?? 0;
    // A replica that was evicted before this request counts as unused.
    const isCopied = this.#unused[pop]?.delete(resource) && this.has(pop, resource);
    const waitMs = this.#obtain(pop, resource, size);
    const isHit = waitMs === undefined;
    const pair = resource * trace.pops + pop;
    if (this.#requested[pair] === 0) {
      this.#requested[pair] = 1;
      if (isHit) totals.coldMissesAvoided += 1;
      else totals.coldMisses += 1;
    }
    if (isCopied) totals.usedBytes += size;
    if (isHit) {
      totals.hits += 1;
      totals.hitBytes += size;
    } else if (this.now < (this.#originBusyUntil[resource] ?? 0)) totals.waitedForOrigin += 1;
    const { clientMs, workMs = 0 } = this.options;
    const ms = clientMs + (this.#policy.isPresage ? workMs : 0) + (waitMs ?? 0);
    this.#latencies[totals.requests] = ms;
    if (this.now < (this.#disruptedUntil[pop] ?? 0)) {
      totals.aftermath.requests += 1;
      totals.aftermath.hits += Number(isHit);
      totals.aftermath.ms += ms;
    }
    totals.requests += 1;
    totals.bytes += size;
  }

  /** Returns how long a client waits for the resource, ms, or undefined for a hit. */
  #obtain(pop: number, resource: number, size: number): number | undefined {
    const { now } = this;
    const cache = this.#caches[pop]!;
    const isStored = cache.has(resource);
    if (isStored) cache.order.used(resource);
    const leftMs = 1000 * (cache.readyAt(resource) - now);
    if (cache.ordered.has(resource)) return leftMs > 0 ? this.#raceCopy(pop, resource, leftMs) : undefined;
    if (leftMs > 0) return leftMs;
    if (isStored && now < cache.expiresAt(resource)) return undefined;
    // A log does not tell when a file has changed, so every revalidation succeeds.
    const ms = this.#fetch({ pop, resource, size: isStored ? 0 : size, at: now, prefersPeers: false });
    cache.store(resource);
    return ms;
  }

  /** A client does not queue behind a slow replication, but asks the origin. Returns how long it waits, ms. */
  #raceCopy(pop: number, resource: number, leftMs: number): number {
    const size = this.trace.sizes[resource] ?? 0;
    if (leftMs <= fetchMs(this.sources.origin(pop), size)) return leftMs;
    const cache = this.#caches[pop]!;
    const need = { pop, resource, size, at: this.now, prefersPeers: false };
    const ms = this.#fetch(need, this.sources.fromOrigin(need));
    cache.ordered.delete(resource);
    cache.store(resource);
    return ms;
  }

  /** Counts a transfer and returns its duration, ms. */
  #fetch(need: Need, delivery: SimulatedDelivery = this.sources.fetch(need)): number {
    const { pop, resource, size, at } = need;
    const { ms, asksOrigin, isFromCache, expiresAt } = delivery;
    this.#caches[pop]!.expect(resource, at + ms / 1000, expiresAt);
    if (isFromCache) this.totals.peerBytes += size;
    if (asksOrigin) {
      this.totals.originRequests += 1;
      this.totals.originBytes += size;
      this.#originBusyUntil[resource] = at + ms / 1000;
    }
    return ms;
  }

  #outcome(): PolicyOutcome {
    const { totals } = this;
    const sorted = this.#latencies.subarray(0, totals.requests).sort();
    const quantile = (q: number) => Math.round(sorted[Math.floor(q * (sorted.length - 1))] ?? 0);
    const mean = sorted.reduce((sum, ms) => sum + ms, 0) / Math.max(1, totals.requests);
    const ratio = (part: number, whole: number) => Math.round((10_000 * part) / Math.max(1, whole)) / 10_000;
    const { requests, hits, ms } = totals.aftermath;
    return {
      policy: this.#policy.name,
      hitRatio: ratio(totals.hits, totals.requests),
      byteHitRatio: ratio(totals.hitBytes, totals.bytes),
      coldMisses: totals.coldMisses,
      coldMissesAvoided: totals.coldMissesAvoided,
      originBytes: totals.originBytes,
      peerBytes: totals.peerBytes,
      prefetchedBytes: totals.copiedBytes,
      wastedBytes: totals.copiedBytes - totals.usedBytes,
      latencyMs: {
        mean: Math.round(mean * 10) / 10,
        p50: quantile(0.5),
        p95: quantile(0.95),
        p99: quantile(0.99),
      },
      ...(this.#policy.contributions && { contributions: this.#policy.contributions() }),
      ...(requests > 0 && {
        aftermath: {
          requests,
          hitRatio: ratio(hits, requests),
          meanMs: Math.round((10 * ms) / requests) / 10,
        },
      }),
    };
  }
}
