import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import { addCount } from '../../../protocol/core/maps.ts';
import { highest } from '../../../protocol/core/ports/limits.ts';
import { declareLimit, type Limit } from '../../../protocol/core/ports/metrics.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import { type Rate, TokenBucket } from '../../../protocol/core/token-bucket.ts';
import type { Memory } from '../../platform/memory.ts';
import { type SharedCounts, UNSHARED } from '../../platform/shared-counts.ts';
import { Cancellation, type Signal } from '../messages/cancellation.ts';
import type { Client } from './client.ts';
import { FetchQueue, type FetchQueueDeps } from './fetch-queue.ts';
import { RuleRates, type SharedRates } from './rule-rates.ts';
import { Turns } from './turns.ts';

// Quotas keep one client network from starving the others. A hit from memory is cheap, and is not counted. Any other
// request takes memory, and perhaps a connection to the origin, so it needs a `Permit`. Each network has limits on its
// requests in flight, its fetches per second, and its throughput from origins.
//
// A crawler requests thousands of cold URLs. Beyond its miss rate, its fetches are delayed, and one that would wait for
// more than five seconds is rejected. Other networks have their own token buckets.
//
// - Rates delay before they reject, and rejections are delayed too. A rejected client could retry at once.
// - The bytes of a fill are free once another network waits for it, so a throttled leader does not slow that network.
// - When memory is short, the busiest networks are rejected first. That also applies to exempt ones.
// - All HTTP threads count against the same quotas.

/** Maximum number of networks whose rates are remembered. */
const NETWORKS_MAX = 16_384;
/** Maximum time that a miss waits for its network's rate, real ms. */
const DELAY_MAX_MS = 5_000;
/** Memory of a request in flight, bytes: the window of a streaming body at worst, and a cautious average. */
const REQUEST_BYTES_MAX = 1024 * 1024;
const REQUEST_BYTES_USUAL = 256 * 1024;
/** Size up to which a response never pauses for memory or for its turn, bytes. */
const SMALL_BYTES = 64 * 1024;
/** Bytes of large downloads in one turn of the event loop. They keep 25 MB/s. */
const TURN_BYTES = { least: 64 * 1024, perMs: 25_000, most: 4 * 1024 * 1024 };
/** Requests in flight that are accepted however short memory is, including one each for many networks. */
const GUARANTEED = { perNetwork: 4, total: 32, networks: 128 };
/** Delay of a rejection, real ms, and the maximum number of delayed ones. */
const REJECTION_MS = 500;
const REJECTIONS_MAX = 2_048;
/** Requests of a network that start together, and the rate of further ones, which grows with its quota of misses. */
const STARTS = { burst: 8, perSecond: 1_000, perMiss: 5 };
/** A fetch counts as this many further starts. At the full rate of starts, fetches would fill the event loop. */
const STARTS_PER_FETCH = 2;
/** Shared reason for aborts, which saves a stack trace per request. */
export const ABANDONED = new PresageError('CANCELLED', 'no client waits for the response');

/** Limits of one client network. */
export interface QuotaOptions {
  /** Requests in flight. */
  readonly requests: number;
  /** Fetches per second. */
  readonly misses: number;
  /** Bytes per second from origins. */
  readonly bandwidth: number;
}

/** A client, peer or background task that waits for a fetch. */
export interface Requester {
  /** The name under which it gets its share of the connections to an origin. */
  readonly network: string;
  readonly hasQuotas?: boolean;
  /** Aborts when it no longer waits. */
  readonly signal?: Signal | undefined;
  /** Counts bytes from the origin, which are free if shared with another network. Returns a promise to wait for. */
  received?(bytes: number, isShared?: boolean): Promise<void> | undefined;
}

/** The permission to serve one request. */
export interface Permit extends Required<Requester> {
  readonly signal: Signal;
  /** Set if the request must wait briefly, so that other networks are served in the middle of a burst. */
  readonly turn: Promise<void> | undefined;
  /** Counts a fetch. Returns a promise if it must wait. Throws `HTTP_LIMITED` if that would take too long. */
  beforeFetch(): Promise<void> | undefined;
  /** Aborts `signal`. */
  abandon(): void;
  /** Ends the request. Call it exactly once. */
  release(): void;
}

export type Bucket = Pick<TokenBucket, 'available' | 'used' | 'take' | 'spend' | 'delayMs'>;

/** The state of the quotas that all threads have in common. */
export interface SharedQuotas {
  readonly requests: SharedCounts;
  readonly rates?: SharedRates;
  /** See `FetchQueue.standing`. */
  readonly standing?: Int32Array;
  bucketOf(name: string, rate: Rate, now: number): Bucket;
}

const OWN_QUOTAS: SharedQuotas = {
  requests: UNSHARED,
  bucketOf: (_name, rate, now) => new TokenBucket(rate, now),
};

type RateName = 'misses' | 'bandwidth';
export type QuotaDeps = FetchQueueDeps & { readonly memory?: Memory };

/** Limits the requests that cannot be served from memory, for each client network. */
export class Quotas {
  /** The limits that rules set. They apply to hits too. */
  readonly rates: RuleRates;
  readonly fetches: FetchQueue;
  readonly #deps: QuotaDeps;
  readonly #limits: Readonly<Record<keyof QuotaOptions, Limit>>;
  readonly #inFlight = new Map<string, number>();
  readonly #buckets = new BoundedMap<string, Readonly<Record<RateName | 'starts', Bucket>>>(NETWORKS_MAX);
  readonly #startsPerSecond: number;
  readonly #turns: Turns | undefined;
  #shared = OWN_QUOTAS;
  #total = 0;
  #rejections = 0;

  constructor(options: QuotaOptions, deps: QuotaDeps) {
    const { metrics, clock } = deps;
    const rate = (name: RateName) =>
      declareLimit(metrics, `client.${name}`, {
        max: options[name],
        used: () => highest(this.#buckets.values(), (buckets) => buckets[name].used(clock.monotonic())),
      });
    this.#deps = deps;
    this.rates = new RuleRates(clock);
    this.#turns = deps.yieldTurn && new Turns(clock, deps.yieldTurn, TURN_BYTES);
    this.fetches = new FetchQueue(deps);
    this.#startsPerSecond = Math.max(STARTS.perSecond, STARTS.perMiss * options.misses);
    this.#limits = {
      requests: declareLimit(metrics, 'client.requests', {
        max: options.requests,
        used: () => highest(this.#inFlight.values(), (requests) => requests),
      }),
      misses: rate('misses'),
      bandwidth: rate('bandwidth'),
    };
  }

  /** Counts together with other threads from now on. Call it before the first request. */
  share(shared: SharedQuotas): void {
    this.#shared = shared;
    if (shared.rates) this.rates.share(shared.rates);
    if (shared.standing) this.fetches.standing = shared.standing;
  }

  /** Starts a request. Throws `HTTP_LIMITED` or `HTTP_OVERLOADED`. */
  admit({ prefixHash: network, isExempt }: Client): Permit {
    const own = this.#inFlightOf(network);
    if (!isExempt && own >= this.#limits.requests.max) {
      this.#limits.requests.reject();
      throw new PresageError('HTTP_LIMITED', 'too many requests of this network are in flight');
    }
    this.#checkMemory(own);
    this.#count(network, 1);
    let receivedBytes = 0;
    const signal = new Cancellation();
    return {
      network,
      hasQuotas: !isExempt,
      turn: isExempt ? undefined : this.#turnOf(network),
      signal,
      beforeFetch: () => {
        if (isExempt) return undefined;
        const now = this.#deps.clock.monotonic();
        const delay = this.#spend(network, 'misses', 1, signal);
        if (!delay) this.#bucketsOf(network, now).starts.spend(now, STARTS_PER_FETCH);
        return delay;
      },
      received: (bytes, isShared) => {
        receivedBytes += bytes;
        const isLarge = receivedBytes > SMALL_BYTES;
        const pause = isLarge ? this.#deps.memory?.received(bytes) : undefined;
        if (isExempt) return pause;
        const delay = isShared ? undefined : this.#spend(network, 'bandwidth', bytes, signal);
        if (!isLarge) return delay;
        const turn = () => this.#turns?.take(bytes);
        return pause || delay ? Promise.all([pause, delay]).then(turn) : turn();
      },
      abandon: () => signal.abort(ABANDONED),
      release: () => {
        this.#count(network, -1);
        signal.abort(ABANDONED);
      },
    };
  }

  /** Whether a network is far from every quota, so that a further request can neither wait nor make another one wait. */
  hasRoomAhead({ prefixHash: network, isExempt }: Client, originConnections: number): boolean {
    const { clock, memory } = this.#deps;
    const wanted = this.#inFlightOf(network) + 1;
    if (wanted > originConnections / 4) return false;
    const needed = Math.max(wanted * REQUEST_BYTES_MAX, this.#total * REQUEST_BYTES_USUAL);
    if (memory && 2 * needed >= memory.spareBytes) return false;
    if (isExempt) return true;
    const now = clock.monotonic();
    return (
      wanted <= this.#limits.requests.max / 2 && wanted <= this.#bucketsOf(network, now).misses.available(now)
    );
  }

  /** See `FetchQueue.admit`. */
  admitFetch({ prefixHash: network }: Client, relayed?: number): boolean {
    return this.fetches.admit(this.#inFlightOf(network), relayed);
  }

  /** Calls `send` for a failed request. Delays rejections, so that immediate retries cannot fill the event loop. */
  refuse(code: ErrorCode, send: () => void): void {
    const isRejection = code === 'HTTP_LIMITED' || code === 'HTTP_OVERLOADED';
    if (isRejection && this.#rejections < REJECTIONS_MAX) {
      this.#rejections += 1;
      this.#deps.clock.after(REJECTION_MS, () => {
        this.#rejections -= 1;
        send();
      });
    } else send();
  }

  /** The less memory is left, the fewer requests a network may have. The busiest networks are rejected first. */
  #checkMemory(own: number): void {
    const { memory } = this.#deps;
    if (!memory) return;
    // Refusing a few requests would free almost nothing, so they may use the reserve until memory is exhausted.
    const guaranteed = memory.isExhausted ? GUARANTEED.perNetwork : GUARANTEED.total;
    const isShort =
      (own >= guaranteed && own * REQUEST_BYTES_MAX >= memory.spareBytes) ||
      (this.#total >= GUARANTEED.total &&
        own > 0 &&
        this.#total * REQUEST_BYTES_USUAL >= memory.spareBytes) ||
      (this.#inFlight.size >= GUARANTEED.networks && memory.isExhausted);
    if (!isShort) return;
    memory.limit.reject();
    throw new PresageError('HTTP_OVERLOADED');
  }

  #turnOf(network: string): Promise<void> | undefined {
    const { clock } = this.#deps;
    const now = clock.monotonic();
    const { starts } = this.#bucketsOf(network, now);
    starts.spend(now, 1);
    const delayMs = starts.delayMs(now);
    return delayMs > 0 ? sleep(clock, Math.ceil(delayMs)) : undefined;
  }

  #inFlightOf(network: string): number {
    return (this.#inFlight.get(network) ?? 0) + this.#shared.requests.elsewhere(network);
  }

  #count(network: string, change: number): void {
    this.#shared.requests.add(network, change);
    addCount(this.#inFlight, network, change);
    this.#total += change;
  }

  /** Takes tokens. If there are too few, returns a promise that resolves when they are earned or the client leaves. */
  #spend(network: string, name: RateName, tokens: number, signal: Signal): Promise<void> | undefined {
    const { clock } = this.#deps;
    const now = clock.monotonic();
    const limit = this.#limits[name];
    const bucket = this.#bucketsOf(network, now)[name];
    if (bucket.take(now, tokens)) return undefined;
    limit.reject();
    const delayMs = bucket.delayMs(now, tokens);
    if (name === 'misses' && (signal.aborted || delayMs > DELAY_MAX_MS))
      throw new PresageError('HTTP_LIMITED', 'this network requests too much content that is not cached');
    bucket.spend(now, tokens);
    return new Promise((resolve) => {
      const end = () => {
        cancel();
        signal.removeEventListener('abort', end);
        // A miss that was never fetched must not delay the neighbors of its client.
        if (signal.aborted && name === 'misses') bucket.spend(clock.monotonic(), -tokens);
        resolve();
      };
      const cancel = clock.after(delayMs, end);
      signal.addEventListener('abort', end);
    });
  }

  #bucketsOf(network: string, now: number) {
    const known = this.#buckets.get(network);
    if (known) return known;
    const bucket = (name: string, perSecond: number, burst = perSecond) =>
      this.#shared.bucketOf(network + name, { perSecond, burst }, now);
    const created = {
      starts: bucket('starts', this.#startsPerSecond, STARTS.burst),
      misses: bucket('misses', this.#limits.misses.max),
      bandwidth: bucket('bandwidth', this.#limits.bandwidth.max),
    };
    this.#buckets.set(network, created);
    return created;
  }
}
