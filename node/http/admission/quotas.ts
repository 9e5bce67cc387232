import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import { addCount } from '../../../protocol/core/maps.ts';
import { CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';
import { highest } from '../../../protocol/core/ports/limits.ts';
import { declareLimit, type Limit } from '../../../protocol/core/ports/metrics.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import { type Rate, TokenBucket } from '../../../protocol/core/token-bucket.ts';
import { Gate, type Kind } from '../../platform/gate.ts';
import type { Machine } from '../../platform/machine.ts';
import { type SharedCounts, UNSHARED } from '../../platform/shared-counts.ts';
import { Cancellation, type Signal } from '../messages/cancellation.ts';
import { during, type Stopwatch, waitInLine } from '../messages/stopwatch.ts';
import type { Client } from './client.ts';
import { FetchQueue, type FetchQueueDeps, QUEUED_MAX } from './fetch-queue.ts';
import type { SharedBuckets } from './rule-buckets.ts';
import { RuleLimits } from './rule-limits.ts';
import { type SpareTurns, START_BYTES } from './spare-turns.ts';
import { Turns } from './turns.ts';

// Quotas keep one client network from starving the others. A hit from memory is cheap, and is not counted. Any other
// request takes memory, and perhaps a connection to the origin, so it needs a `Permit`. Each network has limits on its
// requests in flight, its fetches per second, and its throughput from origins.
//
// A crawler requests thousands of cold URLs, and so does a build farm. Beyond the quotas, its requests wait, and only one that
// has waited for 30 s is refused. Other networks have their own lines and token buckets.
//
// - A quota that the operator has lowered is meant to refuse, and does so early. Refusals are delayed, because a client could
//   retry at once.
// - The bytes of a fill are free once another network waits for it, so a throttled leader does not slow that network.
// - While memory is exhausted, each network has only a few requests in flight. That also applies to exempt ones.
// - A stream may last for days, so waiting for its place is in vain. Streams have as many places again, and wait only for
//   each other. One that its request has not announced keeps the place of that until it gets its own. A long poll is
//   such a stream.
// - All HTTP threads count against the same quotas.

/** Maximum number of networks whose rates are remembered. */
const NETWORKS_MAX = 16_384;
/** Longest wait for a quota or for memory, and for a rate of misses that the operator has lowered, real ms. */
const PATIENCE_MS = { usual: 30_000, lowered: 5_000 };
/** Size up to which a response never pauses for memory or for its turn, bytes. */
const SMALL_BYTES = 64 * 1024;
/** Bytes of large downloads in one turn of the event loop. They keep 25 MB/s. */
const TURN_BYTES = { least: 64 * 1024, perMs: 25_000, most: 4 * 1024 * 1024 };
/** Requests in flight that begin however short memory is. Writes have places of their own, because reads may last for hours. */
const GUARANTEED = { perNetwork: 4, networks: 128, writes: 128 };
/** Delay of a rejection, real ms, and the maximum number of delayed ones. */
const REJECTION_MS = 500;
const REJECTIONS_MAX = 2_048;
/** Requests of a network that start together, and the rate of further ones, which grows with its quota of misses. */
const STARTS = { burst: 8, perSecond: 1_000, perMiss: 5 };
/** A fetch counts as this many further starts. At the full rate of starts, fetches would fill the event loop. */
const STARTS_PER_FETCH = 2;
/** Shared reason for aborts, which saves a stack trace per request. */
export const ABANDONED = new PresageError('CANCELLED', 'no client waits for the response');

const CROWDED = new PresageError('HTTP_LIMITED', 'too many requests of this network are in flight');
const NO_MEMORY = new PresageError('HTTP_OVERLOADED', 'the request has waited too long for memory');

export const DEFAULT_QUOTAS: QuotaOptions = { requests: 1_024, misses: 150, bandwidth: 100 * 1024 * 1024 };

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
  /** Takes the time of its waits. Only a client has one. */
  readonly stopwatch?: Stopwatch | undefined;
  /** Counts bytes from the origin, which are free if shared with another network. Returns a promise to wait for. */
  received?(bytes: number, isShared?: boolean): Promise<void> | undefined;
}

/** The permission to serve one request. */
export interface Permit extends Required<Requester> {
  readonly signal: Signal;
  /** Set if the request must wait. Also resolves if `signal` aborts. Rejects with `HTTP_LIMITED` or `HTTP_OVERLOADED`. */
  readonly turn: Promise<void> | undefined;
  /** Counts a fetch. Returns a promise if it must wait. Throws `HTTP_LIMITED` if that would take too long. */
  beforeFetch(): Promise<void> | undefined;
  /** Reports that the response is a stream or a long poll, which leaves its place to another request. */
  becomeStream(): void;
  /** Aborts `signal`. */
  abandon(): void;
  /** Ends the request. Call it exactly once. */
  release(): void;
}

export type Bucket = Pick<TokenBucket, 'available' | 'used' | 'take' | 'spend' | 'delayMs'>;

/** The state of the quotas that all threads have in common. */
export interface SharedQuotas {
  readonly requests: SharedCounts;
  readonly ofRules?: SharedBuckets;
  /** See `FetchQueue.length`. */
  readonly queued?: Int32Array;
  bucketOf(name: string, rate: Rate, now: number): Bucket;
}

const OWN_QUOTAS: SharedQuotas = {
  requests: UNSHARED,
  bucketOf: (_name, rate, now) => new TokenBucket(rate, now),
};

/** Returns the name under which the streams of a network are counted. */
const streamsOf = (network: string): string => `${network} streams`;

type Waiting = Pick<Permit, 'signal' | 'stopwatch'>;
type RateName = 'misses' | 'bandwidth';
export type QuotaDeps = FetchQueueDeps & Machine;

/** Limits the requests that cannot be served from memory, for each client network. */
export class Quotas {
  /** The limits that rules set. They apply to hits too. */
  readonly ofRules: RuleLimits;
  readonly fetches: FetchQueue;
  readonly #spareTurns: SpareTurns | undefined;
  readonly #deps: QuotaDeps;
  readonly #limits: Readonly<Record<keyof QuotaOptions, Limit>>;
  readonly #inFlight = new Map<string, number>();
  readonly #buckets = new BoundedMap<string, Readonly<Record<RateName | 'starts', Bucket>>>(NETWORKS_MAX);
  readonly #startsPerSecond: number;
  readonly #turns: Turns;
  /** For the requests of clients with quotas, and for the others. */
  readonly #gates: Readonly<Record<'limited' | 'exempt', Gate>>;
  #shared = OWN_QUOTAS;
  #total = 0;
  #writes = 0;
  #rejections = 0;

  constructor(options: QuotaOptions, deps: QuotaDeps, spareTurns?: SpareTurns) {
    const { metrics, clock } = deps;
    const rate = (name: RateName) =>
      declareLimit(metrics, `client.${name}`, {
        max: options[name],
        used: () => highest(this.#buckets.values(), (buckets) => buckets[name].used(clock.monotonic())),
      });
    this.#deps = deps;
    this.ofRules = new RuleLimits(clock);
    this.#turns = new Turns(clock, deps.yieldTurn, TURN_BYTES);
    this.#spareTurns = spareTurns;
    const isExhausted = () => deps.memory.isExhausted;
    // Check memory again before each fetch, because a burst is admitted before it allocates any.
    this.fetches = new FetchQueue(
      deps,
      (waiting) => !isExhausted() || this.#total - waiting <= GUARANTEED.networks * GUARANTEED.perNetwork,
    );
    const isAffordable = (kind: Kind) =>
      !isExhausted() || (kind === 'write' && this.#writes < GUARANTEED.writes);
    const gate = (max: number) =>
      new Gate(clock, {
        isOpen: (kind) => isAffordable(kind) || this.#inFlight.size < GUARANTEED.networks,
        hasRoom: (network, kind) =>
          this.#inFlightOf(network) < (isAffordable(kind) ? max : Math.min(max, GUARANTEED.perNetwork)),
      });
    this.#gates = { limited: gate(options.requests), exempt: gate(Number.POSITIVE_INFINITY) };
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
    if (shared.ofRules) this.ofRules.buckets.share(shared.ofRules);
    if (shared.queued) this.fetches.length = shared.queued;
  }

  /** Whether clients wait for the processor or for memory, so that background work should make way. */
  get isStrained(): boolean {
    return this.fetches.waiting >= QUEUED_MAX / 2 || this.#deps.memory.isExhausted;
  }

  /** Starts a request, or lets it wait. Throws `HTTP_LIMITED`. */
  admit(client: Client, kind: Kind = 'read', announcesStream = false, stopwatch?: Stopwatch): Permit {
    const { prefixHash: network, isExempt } = client;
    const signal = new Cancellation();
    const waiter = { signal, stopwatch };
    let isStream = announcesStream;
    let line = isStream ? streamsOf(network) : network;
    let isCounted = false;
    let receivedBytes = 0;
    const begin = () => {
      isCounted = true;
      this.#count(line, kind, 1);
      return isExempt ? undefined : during(stopwatch, 'quota', this.#turnOf(network));
    };
    const gate = this.#gates[isExempt ? 'exempt' : 'limited'];
    return {
      network,
      hasQuotas: !isExempt,
      turn: gate.isFree(line, kind) ? begin() : this.#wait(gate, { line, kind, isExempt }, waiter, begin),
      signal,
      stopwatch,
      beforeFetch: () => {
        if (isExempt) return undefined;
        const now = this.#deps.clock.monotonic();
        const delay = this.#spend(network, 'misses', 1, waiter);
        if (!delay) this.#bucketsOf(network, now).starts.spend(now, STARTS_PER_FETCH);
        return delay;
      },
      received: (bytes, isShared) => {
        receivedBytes += bytes;
        const isLarge = receivedBytes > SMALL_BYTES;
        const isStart = receivedBytes <= CHUNK_BYTES;
        const pause = () => during(stopwatch, 'memory', this.#deps.memory.received(bytes, isStart));
        if (isExempt) return isLarge ? pause() : undefined;
        const delay = isShared ? undefined : this.#spend(network, 'bandwidth', bytes, waiter);
        if (!isLarge) return delay;
        const take = () => this.#turns.take(bytes);
        const spare = () => (receivedBytes > START_BYTES ? this.#spareTurns?.wait(bytes) : undefined);
        const turn = () => during(stopwatch, 'processor', spare()?.then(take) ?? take());
        // Check memory last, because it may run out while thousands of pieces wait for their turn.
        return (delay?.then(turn) ?? turn())?.then(pause) ?? pause();
      },
      becomeStream: () => {
        const streams = streamsOf(network);
        if (isStream || signal.aborted) return;
        isStream = true;
        const enter = () => {
          this.#count(line, kind, -1);
          line = streams;
          this.#count(line, kind, 1);
        };
        if (gate.isFree(streams, kind)) return enter();
        signal.addEventListener('abort', gate.wait({ network: streams, kind, enter }));
      },
      abandon: () => signal.abort(ABANDONED),
      release: () => {
        if (isCounted) this.#count(line, kind, -1);
        signal.abort(ABANDONED);
      },
    };
  }

  /** Whether a network is far from every quota, so that a further request can neither wait nor make another one wait. */
  hasRoomAhead({ prefixHash: network, isExempt }: Client, originConnections: number): boolean {
    const { clock, memory } = this.#deps;
    const wanted = this.#inFlightOf(network) + 1;
    if (wanted + this.#inFlightOf(streamsOf(network)) > originConnections / 4) return false;
    if (memory.spareBytes <= 0) return false;
    if (isExempt) return true;
    const now = clock.monotonic();
    return (
      wanted <= this.#limits.requests.max / 2 && wanted <= this.#bucketsOf(network, now).misses.available(now)
    );
  }

  /** Calls `send` for a failed request. Delays rejections, so that immediate retries cannot fill the event loop. */
  refuse(code: ErrorCode, send: () => void, stopwatch?: Stopwatch): void {
    const isRejection = code === 'HTTP_LIMITED' || code === 'HTTP_OVERLOADED';
    if (isRejection && this.#rejections < REJECTIONS_MAX) {
      const endWait = code === 'HTTP_LIMITED' ? stopwatch?.begin('quota') : undefined;
      this.#rejections += 1;
      this.#deps.clock.after(REJECTION_MS, () => {
        this.#rejections -= 1;
        endWait?.();
        send();
      });
    } else send();
  }

  #wait(
    gate: Gate,
    { line, kind, isExempt }: { readonly line: string; readonly kind: Kind; readonly isExempt: boolean },
    waiter: Waiting,
    begin: () => Promise<void> | undefined,
  ): Promise<void> {
    const { requests } = this.#limits;
    const isAtQuota = !isExempt && this.#inFlightOf(line) >= requests.max;
    (isAtQuota ? requests : this.#deps.memory.limit).reject();
    if (isAtQuota && requests.max < DEFAULT_QUOTAS.requests) throw CROWDED;
    const inLine = { ...waiter, clock: this.#deps.clock, patienceMs: PATIENCE_MS.usual };
    let start: Promise<void> | undefined;
    return waitInLine(isAtQuota ? 'quota' : 'memory', inLine, (entered) =>
      gate.wait({
        network: line,
        kind,
        enter() {
          start = begin();
          entered();
        },
      }),
    ).then((end) => (end === 'expired' ? Promise.reject(isAtQuota ? CROWDED : NO_MEMORY) : start));
  }

  /** Spreads the burst of a network, so that others are served in the middle of it. */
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

  #count(network: string, kind: Kind, change: number): void {
    this.#shared.requests.add(network, change);
    addCount(this.#inFlight, network, change);
    this.#total += change;
    if (kind === 'write') this.#writes += change;
  }

  /** Takes tokens. If there are too few, returns a promise that resolves when they are earned or the client leaves. */
  #spend(network: string, name: RateName, tokens: number, waiter: Waiting): Promise<void> | undefined {
    const { clock } = this.#deps;
    const now = clock.monotonic();
    const limit = this.#limits[name];
    const bucket = this.#bucketsOf(network, now)[name];
    if (bucket.take(now, tokens)) return undefined;
    limit.reject();
    const delayMs = bucket.delayMs(now, tokens);
    const patienceMs = PATIENCE_MS[limit.max < DEFAULT_QUOTAS.misses ? 'lowered' : 'usual'];
    if (name === 'misses' && (waiter.signal.aborted || delayMs > patienceMs))
      throw new PresageError('HTTP_LIMITED', 'this network requests too much content that is not cached');
    bucket.spend(now, tokens);
    // A fill goes on for other clients after its leader has left, and must still keep the bandwidth.
    const signal = waiter.signal.aborted ? undefined : waiter.signal;
    const inLine = { ...waiter, signal, clock, patienceMs: Number.POSITIVE_INFINITY };
    return waitInLine('quota', inLine, (entered) => clock.after(delayMs, entered)).then((end) => {
      // Refund a miss that was never fetched, so that it does not delay the other clients of its network.
      if (end === 'aborted' && name === 'misses') bucket.spend(clock.monotonic(), -tokens);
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
