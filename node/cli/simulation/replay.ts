import { START_BYTES } from '../../../protocol/core/slices.ts';
import { fetchMs } from '../../../protocol/placement/miss-cost.ts';
import type { ReplicationKind } from '../../../protocol/placement/replication-accounts.ts';
import type { ReplicationOrder, Utility } from '../../../protocol/placement/utility.ts';
import { isMediaKind } from '../../../protocol/sites/file-types.ts';
import { SimulatedCache } from './cache.ts';
import {
  AFTERMATH_S,
  type Aftermath,
  type Disruption,
  type DisruptionOptions,
  disruptionsOf,
} from './disruptions.ts';
import type { EvictionOrder } from './eviction-order.ts';
import { isSlice, isSlicedFile, slicesOf } from './slices.ts';
import {
  type Need,
  type SimulatedDelivery,
  type SimulatedUpstream,
  Sources,
  type SourcesOptions,
} from './sources.ts';
import type { Trace } from './trace.ts';
import { type Waiting, Waits } from './waits.ts';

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
// - A request for a large file reads its head and slices (`slices.ts`), and is a hit only if all of them are.
// - A player waits for the first bytes of its range, and any other client for the last one.
// - Replicated bytes count as wasted unless a client requests them before their eviction.

/** Number of requests between two reports of progress. */
const PROGRESS_REQUESTS = 256;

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
  /** Called after each request. Those for a head and its slices are all `requested` before the first is served. */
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
  /** Requests that reach the origin, with revalidations and refreshes. One response brings several slices. */
  readonly originRequests: number;
  readonly originBytes: number;
  readonly peerBytes: number;
  /** Bytes that were replicated ahead of demand, and those that no client requested before their eviction. */
  readonly prefetchedBytes: number;
  readonly wastedBytes: number;
  readonly latencyMs: Waiting;
  /** The part of `latencyMs` that is for the start of audio and video. Missing if no client has requested one. */
  readonly startMs?: Waiting;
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

/** The pieces that one request has fetched so far. */
interface Transfer {
  at: number;
  queued: number;
  via?: number | undefined;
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
  #latencies = new Waits();
  #starts = new Waits();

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
    this.#caches = Array.from(
      { length: pops },
      (_, pop) => new SimulatedCache(sizes, options.storage, policy.createOrder(pop, this)),
    );
    this.sources = new Sources(options, policy.upstream, trace, this.#caches);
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
    // The slices of a new file have no demand of their own yet, so they travel with its head.
    if (order.kind !== 'published' || !isSlicedFile(this.trace, order.resource)) return;
    for (const slice of slicesOf(this.trace, order.resource)) this.copy(pop, slice);
    utility.arrived(order.resource, this.now, this.trace.slices?.fileSizes[order.resource]);
  }

  /** Renews a stored response at the time `at`, without a waiting client, if it would expire before `until`. */
  refresh(pop: number, resource: number, at: number, until: number): void {
    const cache = this.#caches[pop]!;
    if (!cache.has(resource) || cache.expiresAt(resource) > until) return;
    // The parent revalidates once for all PoPs.
    const holders = this.#caches.filter((other) => other.has(resource));
    const latest = Math.max(...holders.map((other) => other.expiresAt(resource)));
    if (latest <= until) this.totals.originRequests += 1;
    cache.expect(
      resource,
      cache.readyAt(resource),
      latest > until ? latest : at + (this.options.lifetimeS ?? 0),
    );
  }

  run(progress: (share: number) => void = () => undefined): PolicyOutcome {
    const { requests, at, resource } = this.trace;
    const firstCounted = at.findIndex((time) => time >= (at[0] ?? 0) + (this.options.warmUpS ?? 0));
    for (let [first, end, nth] = [0, 1, 0]; first < requests; first = end++, nth += 1) {
      while (end < requests && isSlice(this.trace, resource[end]!)) end += 1;
      if (nth % PROGRESS_REQUESTS === 0) progress(first / requests);
      if (first === firstCounted) this.#startCounting();
      this.#moveTo(at[first] ?? 0);
      this.#policy.advance?.(this.now, this);
      for (let index = first; index < end; index += 1) this.#policy.requested?.(index, this);
      this.#serve(nth, first, end);
      for (let index = first; index < end; index += 1) this.#policy.served?.(index, this);
    }
    return this.#outcome();
  }

  #startCounting(): void {
    this.totals = new Totals();
    this.#latencies = new Waits();
    this.#starts = new Waits();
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

  /** Serves the `nth` request for a file. Those for its pieces are at the positions from `first` to before `end`. */
  #serve(nth: number, first: number, end: number): void {
    const { trace, totals, now } = this;
    const [file, pop] = [trace.resource[first]!, trace.pop[first]!];
    const range = { start: trace.ranges?.start[nth] ?? 0, end: trace.ranges?.end[nth] ?? trace.sizes[file]! };
    const isPlayed =
      trace.isPlayed?.[file] === 1 || (isSlicedFile(trace, file) && isMediaKind(trace.kinds?.[file] ?? 0));
    const awaitedEnd = isPlayed ? Math.min(range.end, range.start + START_BYTES) : range.end;
    const transfer: Transfer = { at: now, queued: 0 };
    let [waitMs, isHit, waitsForOrigin] = [0, true, false];
    for (let index = first; index < end; index += 1) {
      const resource = trace.resource[index]!;
      const size = trace.sizes[resource]!;
      const from = trace.slices?.offsets[resource] ?? 0;
      const to = from + size;
      const sent = Math.max(0, Math.min(to, range.end) - Math.max(from, range.start));
      // A replica that was evicted before this request counts as unused.
      if (this.#unused[pop]?.delete(resource) && this.has(pop, resource)) totals.usedBytes += size;
      const isRevalidated = this.has(pop, resource) && this.readyAt(pop, resource) <= now;
      const ms = this.#obtain(pop, resource, transfer);
      totals.bytes += sent;
      if (ms === undefined) {
        totals.hitBytes += sent;
        continue;
      }
      isHit = false;
      waitsForOrigin ||= now < this.#originBusyUntil[resource]!;
      const unawaitedMs = isRevalidated ? 0 : (1000 * Math.max(0, to - awaitedEnd)) / this.options.fetchRate;
      if (from < awaitedEnd) waitMs = Math.max(waitMs, ms - unawaitedMs);
    }
    const { clientMs, workMs = 0 } = this.options;
    const ms = clientMs + (this.#policy.isPresage ? workMs : 0) + waitMs;
    if (waitsForOrigin) totals.waitedForOrigin += 1;
    if (isPlayed && range.start === 0) this.#starts.add(ms);
    this.#count(pop, file, isHit, ms);
  }

  #count(pop: number, file: number, isHit: boolean, ms: number): void {
    const { totals } = this;
    const pair = file * this.trace.pops + pop;
    if (this.#requested[pair] === 0) {
      this.#requested[pair] = 1;
      if (isHit) totals.coldMissesAvoided += 1;
      else totals.coldMisses += 1;
    }
    this.#latencies.add(ms);
    if (this.now < (this.#disruptedUntil[pop] ?? 0)) {
      totals.aftermath.requests += 1;
      totals.aftermath.hits += Number(isHit);
      totals.aftermath.ms += ms;
    }
    totals.requests += 1;
    totals.hits += Number(isHit);
  }

  /** Returns how long it takes until the last byte of the resource is here, ms, or undefined for a hit. */
  #obtain(pop: number, resource: number, transfer: Transfer): number | undefined {
    const { now, trace, sources } = this;
    const cache = this.#caches[pop]!;
    const isStored = cache.has(resource);
    if (isStored) cache.order.used(resource);
    const leftMs = 1000 * (cache.readyAt(resource) - now);
    const isOrdered = cache.ordered.has(resource);
    if (leftMs <= 0 && (isOrdered || (isStored && now < cache.expiresAt(resource)))) return undefined;
    // A log does not tell when a file has changed, so every revalidation succeeds.
    const size = isStored ? 0 : trace.sizes[resource]!;
    // A client does not queue behind a slow replication, but asks the origin.
    const isOvertaken = isOrdered && leftMs > fetchMs(sources.origin(pop), transfer.queued + size);
    if (leftMs > 0 && !isOvertaken) return leftMs;
    const need = { pop, resource, size, prefersPeers: false, ...transfer };
    const delivery = isOvertaken ? sources.fromOrigin(need) : sources.fetch(need);
    const ms = 1000 * (need.at - now) + this.#fetch(need, delivery);
    cache.ordered.delete(resource);
    cache.store(resource);
    transfer.queued += size;
    if (isSlice(trace, resource)) return ms;
    // The origin sends the slices in its response with the head. Any other slice is requested only after the head.
    if (size > 0 && (delivery.asksOrigin || this.#policy.upstream === 'shield')) transfer.via = delivery.via;
    else Object.assign(transfer, { at: now + ms / 1000, queued: 0 });
    return ms;
  }

  /** Counts a transfer and returns its duration, ms. */
  #fetch(need: Need, delivery: SimulatedDelivery = this.sources.fetch(need)): number {
    const { pop, resource, size, at } = need;
    const { ms, asksOrigin, isFromCache, expiresAt } = delivery;
    this.#caches[pop]!.expect(resource, at + ms / 1000, expiresAt);
    if (isFromCache) this.totals.peerBytes += size;
    if (asksOrigin) {
      if (need.via === undefined) this.totals.originRequests += 1;
      this.totals.originBytes += size;
      this.#originBusyUntil[resource] = at + ms / 1000;
    }
    return ms;
  }

  #outcome(): PolicyOutcome {
    const { totals } = this;
    const ratio = (part: number, whole: number) => Math.round((10_000 * part) / Math.max(1, whole)) / 10_000;
    const { requests, hits, ms } = totals.aftermath;
    return {
      policy: this.#policy.name,
      hitRatio: ratio(totals.hits, totals.requests),
      byteHitRatio: ratio(totals.hitBytes, totals.bytes),
      coldMisses: totals.coldMisses,
      coldMissesAvoided: totals.coldMissesAvoided,
      originRequests: totals.originRequests,
      originBytes: totals.originBytes,
      peerBytes: totals.peerBytes,
      prefetchedBytes: totals.copiedBytes,
      wastedBytes: totals.copiedBytes - totals.usedBytes,
      latencyMs: this.#latencies.summary(),
      ...(this.#starts.count > 0 && { startMs: this.#starts.summary() }),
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
