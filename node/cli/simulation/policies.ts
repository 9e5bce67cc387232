import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { leastUtility } from '../../../protocol/placement/least-utility.ts';
import { fetchMs, sourceOfMiss } from '../../../protocol/placement/miss-cost.ts';
import {
  type EvictionOrder,
  GreedyDualSizeFrequency,
  LeastRecentlyUsed,
  S3Fifo,
  WindowTinyLfu,
} from './eviction-order.ts';
import type { Policy, Replay } from './replay.ts';
import type { Trace } from './trace.ts';

const createLru = (_pop: number, { trace }: Replay): EvictionOrder =>
  new LeastRecentlyUsed(trace.sizes.length);

/** Caches that only react to requests. Those that use peers choose the source of a miss as Presage does. */
export const REACTIVE_POLICIES: readonly Policy[] = [
  { name: 'reactive-lru', upstream: 'origin', createOrder: createLru },
  { name: 'shielded-lru', upstream: 'shield', createOrder: createLru },
  { name: 'no-parents', upstream: 'holders', createOrder: createLru },
  { name: 'cooperative', upstream: 'peers', createOrder: createLru },
  {
    name: 'gdsf',
    upstream: 'peers',
    createOrder: (pop, { trace }) => new GreedyDualSizeFrequency(trace.sizes, seededRandom(pop)),
  },
  {
    name: 's3-fifo',
    upstream: 'peers',
    createOrder: (_pop, { trace, options }) => new S3Fifo(trace.sizes, options.storage),
  },
  {
    name: 'w-tinylfu',
    upstream: 'peers',
    createOrder: (_pop, { trace, options }) => new WindowTinyLfu(trace.sizes, options.storage),
  },
];

const DAY_S = 86_400;
/** Minimum daily requests of a popular resource, and the maximum share of storage for one day's replicas. */
const POPULAR_REQUESTS = 10;
const POPULAR_SHARE = 0.1;

/**
 * Replicates yesterday's most requested content to every PoP. In a log of less than four days, a "day" is a quarter of
 * the log.
 */
export class PopularityPush implements Policy {
  readonly name = 'popularity-push';
  readonly upstream = 'peers';
  readonly createOrder = createLru;
  readonly #requests = new Map<number, number>();
  #dayEnd = 0;

  advance(now: number, replay: Replay): void {
    const { trace, options } = replay;
    const length = (trace.at.at(-1) ?? 0) - (trace.at[0] ?? 0);
    if (this.#dayEnd === 0) this.#dayEnd = now + Math.min(DAY_S, length / 4);
    if (now < this.#dayEnd) return;
    this.#dayEnd = 0;
    let room = options.storage * POPULAR_SHARE;
    for (const [resource, requests] of [...this.#requests].sort((a, b) => b[1] - a[1])) {
      room -= trace.sizes[resource] ?? 0;
      if (requests < POPULAR_REQUESTS || room < 0) break;
      for (let pop = 0; pop < trace.pops; pop += 1) replay.copy(pop, resource);
    }
    this.#requests.clear();
  }

  served(index: number, { trace }: Replay): void {
    const resource = trace.resource[index] ?? 0;
    this.#requests.set(resource, (this.#requests.get(resource) ?? 0) + 1);
  }
}

/** Replicate everything up to a size to every PoP once it has been requested `requests` times. */
export interface Threshold {
  readonly requests: number;
  /** Size of the largest resource that is replicated, bytes. */
  readonly size: number;
}

export class ThresholdPush implements Policy {
  readonly name = 'threshold-push';
  readonly upstream = 'peers';
  readonly createOrder = createLru;
  readonly #threshold: Threshold;
  readonly #requests: Uint32Array;

  constructor(trace: Trace, threshold: Threshold) {
    this.#threshold = threshold;
    this.#requests = new Uint32Array(trace.sizes.length);
  }

  served(index: number, replay: Replay): void {
    const { trace } = replay;
    const resource = trace.resource[index] ?? 0;
    const requests = (this.#requests[resource] ?? 0) + 1;
    this.#requests[resource] = requests;
    if (requests !== this.#threshold.requests || (trace.sizes[resource] ?? 0) > this.#threshold.size) return;
    for (let pop = 0; pop < trace.pops; pop += 1) replay.copy(pop, resource);
  }
}

/** Largest threshold to try. A resource with more requests has already reached nearly every PoP. */
const THRESHOLD_REQUESTS_MAX = 200;

/** What a threshold would have done, had all replicas arrived immediately. */
interface ThresholdOutcome extends Threshold {
  /** First requests at a PoP that would have found a replica. */
  readonly saved: number;
  readonly copiedBytes: number;
}

/**
 * Returns the threshold that would have saved the most first requests from a miss, with at most `budget` bytes of replicas.
 * It replicates the smallest resources first.
 */
export function bestThreshold(trace: Trace, budget: number): Threshold {
  const { pops, sizes } = trace;
  const requests = new Uint32Array(sizes.length);
  /** For each resource and PoP, the resource's cluster-wide request count at its first request to that PoP. */
  const firstAt = new Uint32Array(sizes.length * pops);
  trace.resource.forEach((resource, index) => {
    const count = (requests[resource] ?? 0) + 1;
    requests[resource] = count;
    const place = resource * pops + (trace.pop[index] ?? 0);
    firstAt[place] ||= count;
  });
  let candidates = Uint32Array.from(sizes, (_, resource) => resource);
  candidates.sort((a, b) => (sizes[a] ?? 0) - (sizes[b] ?? 0));
  const none = { requests: THRESHOLD_REQUESTS_MAX, size: 0, saved: 0, copiedBytes: 0 };
  let best: ThresholdOutcome = none;
  for (let threshold = 1; threshold <= THRESHOLD_REQUESTS_MAX; threshold += 1) {
    candidates = candidates.filter((resource) => (requests[resource] ?? 0) >= threshold);
    const outcome = { ...none, requests: threshold };
    for (const resource of candidates) {
      const size = sizes[resource] ?? 0;
      outcome.size = size;
      for (let pop = 0; pop < pops; pop += 1) {
        const first = firstAt[resource * pops + pop] ?? 0;
        if (first === 0 || first > threshold) outcome.copiedBytes += size;
        if (first > threshold) outcome.saved += 1;
      }
      if (outcome.copiedBytes > budget) break;
      if (outcome.saved > best.saved) best = { ...outcome };
    }
  }
  return best;
}

/** Index that means there is no further request. */
const NEVER = 0xffff_ffff;

/**
 * Knows all future requests. It evicts the resource whose next request is furthest away, weighted by size and latency,
 * and replicates each fetched resource to every PoP that will need it.
 */
export class Oracle implements Policy {
  readonly name = 'oracle';
  readonly upstream = 'peers';
  readonly #trace: Trace;
  /** For each request, the index of the next one for the same resource at the same PoP. */
  readonly #following: Uint32Array;
  /** For each resource and PoP, the index of the next request. */
  readonly #next: Uint32Array;
  #index = 0;

  constructor(trace: Trace) {
    this.#trace = trace;
    this.#following = new Uint32Array(trace.requests);
    this.#next = new Uint32Array(trace.sizes.length * trace.pops).fill(NEVER);
    for (let index = trace.requests - 1; index >= 0; index -= 1) {
      const place = this.#placeOf(index);
      this.#following[index] = this.#next[place] ?? NEVER;
      this.#next[place] = index;
    }
  }

  createOrder(pop: number, replay: Replay): EvictionOrder {
    const { trace } = replay;
    const random = seededRandom(pop);
    const valueOfStored = (resource: number) => {
      const size = trace.sizes[resource] ?? 1;
      const { sources } = replay;
      const savedMs = fetchMs(
        sourceOfMiss(sources.nearestPeer(pop, resource), sources.origin(pop), size),
        size,
      );
      return savedMs / size / ((this.#next[resource * trace.pops + pop] ?? NEVER) - this.#index);
    };
    return {
      stored: () => undefined,
      used: () => undefined,
      evicted: () => undefined,
      victim: (stored) => leastUtility(stored, random, valueOfStored),
    };
  }

  served(index: number, replay: Replay): void {
    const place = this.#placeOf(index);
    this.#next[place] = this.#following[index] ?? NEVER;
    this.#index = index;
    const resource = this.#trace.resource[index] ?? 0;
    for (let pop = 0; pop < this.#trace.pops; pop += 1)
      if (this.#next[resource * this.#trace.pops + pop] !== NEVER) replay.copy(pop, resource);
  }

  #placeOf(index: number): number {
    return (this.#trace.resource[index] ?? 0) * this.#trace.pops + (this.#trace.pop[index] ?? 0);
  }
}
