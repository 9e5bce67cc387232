import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { PopId, SiteId } from '../../../protocol/core/ids.ts';
import { CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';
import type { Peers } from '../../../protocol/core/ports/peers.ts';
import { atMost } from '../../../protocol/core/ports/waiting.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { FetchTimes } from '../../../protocol/placement/fetch-times.ts';
import { transferMs } from '../../../protocol/placement/miss-cost.ts';
import { Breakers, PEER_SERVICES, type PeerService } from '../../../protocol/replication/breakers.ts';
import type { InlineBodies } from '../../../protocol/replication/inline-bodies.ts';
import type { OfferedReplica, ReplicaRequest } from '../../../protocol/replication/messages.ts';
import type { ReplicaRequests } from './replica-requests.ts';

/** Maximum allowance for a peer's usual reply time, ms. The peer controls the measurements. */
const USUAL_MAX_MS = 1_000;
/** Allowance for an origin request or a first chunk, in addition to twice its usual time, ms. */
const WORK_MS = 2_500;
/** A wait is counted in ticks of this length, so that a stall of this PoP is not held against the peer, ms. */
const TICK_MS = 20;
const PEERS_MAX = 4_096;
/** Shortest deadline of a call that a peer answers from its own state, ms. */
const CALL_MS = 3_000;
/** Shortest deadline for all peers of a miss together, ms. */
const MISS_MS = 10_000;

/** Returns the deadline of such a call, ms. It must not end the call before `maxWaitMs` has passed. */
export const callDeadlineMs = (maxWaitMs: number): number => Math.max(CALL_MS, maxWaitMs + USUAL_MAX_MS);

export interface WatchdogDeps extends Pick<World, 'clock' | 'log' | 'metrics'> {
  readonly peers: Pick<Peers, 'roundTripMs'>;
  readonly fetchTimes: FetchTimes;
  /** How much longer than usual a peer may take, ms. */
  readonly maxWaitMs: number;
}

/** The party that waits for a peer. */
export interface Waiter {
  /** Cancels the pull, unless a client is already reading the blob. */
  readonly signal?: AbortSignal | undefined;
  /** Resolves when a client starts to wait. That client reads the blob while it is arriving. */
  readonly awaited?: Promise<void> | undefined;
  /** Called if a PoP does not reply at all. */
  readonly silent?: (peer: PopId) => void;
}

type Offer = Promise<OfferedReplica | undefined>;

/**
 * Limits how long clients wait for other PoPs, and tracks the PoPs that keep failing. The short deadlines begin when a
 * client waits. A background pull has only those of its calls.
 *
 * Giving up a peer helps only if it hangs. If processors are short, the next source makes more work, and all become later
 * still. So the short deadlines measure silence: they restart with each reply of the peer, and pause while this PoP is
 * behind. The deadlines of the calls limit the whole wait.
 */
export class PeerWatchdog {
  /** Number of replies from each peer that could not be decoded, or did not match their hash. */
  readonly garbled = new BoundedMap<PopId, number>(PEERS_MAX);
  readonly #requests: Pick<ReplicaRequests, 'send'>;
  readonly #inline: InlineBodies;
  readonly #deps: WatchdogDeps;
  readonly #breakers = new Breakers();
  /** Number of offers and parts of responses that each peer has sent. */
  readonly #replies = new BoundedMap<PopId, { count: number }>(PEERS_MAX);
  /** Duration of each peer's last fetch of a large body, ms. It replies only when it has the whole body. */
  readonly #largeFetchMs = new BoundedMap<PopId, number>(PEERS_MAX);

  constructor(requests: Pick<ReplicaRequests, 'send'>, inline: InlineBodies, deps: WatchdogDeps) {
    this.#inline = inline;
    this.#requests = {
      send: async (peer, request, signal) => {
        const offered = await requests.send(peer, request, signal);
        this.replied(peer);
        return offered;
      },
    };
    this.#deps = deps;
  }

  /** The deadline for all peers of a miss, ms. It leaves one of them its time for an offer and a first chunk. */
  get missMs(): number {
    return Math.max(MISS_MS, 2 * callDeadlineMs(this.#deps.maxWaitMs) + WORK_MS);
  }

  skips(peer: PopId, service: PeerService): boolean {
    return this.#breakers.skips(peer, service, this.#deps.clock.monotonic());
  }

  countGarbled(peer: PopId): void {
    this.garbled.set(peer, (this.garbled.get(peer) ?? 0) + 1);
  }

  /** Notes that a peer has answered a request for content, or a part of one. */
  replied(peer: PopId): void {
    this.#repliesOf(peer).count += 1;
  }

  #repliesOf(peer: PopId): { count: number } {
    return this.#replies.getOrInsertComputed(peer, () => ({ count: 0 }));
  }

  /** Skips a parent whose heartbeats have ceased. */
  fellSilent(peer: PopId): void {
    if (this.#breakers.trip(peer, 'fetches', this.#deps.clock.monotonic()))
      this.#skipping(peer, 'fetches', 'PEER_TIMEOUT');
  }

  #skipping(peer: PopId, service: PeerService, code: string): void {
    this.#deps.metrics.count('peer_skips_total', { service });
    this.#deps.log.warn('a peer keeps failing and is skipped', { peer, service, code });
  }

  /** Returns the services for which a peer is skipped now. */
  skipped(peer: PopId): PeerService[] {
    return PEER_SERVICES.filter((service) => this.skips(peer, service));
  }

  /**
   * Requests an offer, unless the peer is skipped. `site` is set if the peer may be waiting for the origin of that site.
   * Throws `PEER_TIMEOUT` or any error of `ReplicaRequests.send`.
   */
  async offer(peer: PopId, request: ReplicaRequest, waiter: Waiter, site?: SiteId): Offer {
    if (this.skips(peer, site === undefined ? 'offers' : 'fetches')) return undefined;
    if (site === undefined)
      return this.#reply(peer, this.#requests.send(peer, request, waiter.signal), waiter);
    return this.#record(peer, 'fetches', this.#fetched(peer, site, request, waiter));
  }

  /** Waits for a call that a peer answers from its own state. Throws its error, or `PEER_TIMEOUT`. */
  #reply<T>(peer: PopId, call: Promise<T>, { awaited, silent }: Waiter): Promise<T> {
    const replied = async (): Promise<T> => {
      if (await this.#settles(call, this.replyMs(peer), awaited, peer)) return call;
      silent?.(peer);
      throw new PresageError('PEER_TIMEOUT');
    };
    return this.#record(peer, 'offers', replied());
  }

  /** Whether a request to the origin takes longer than `ms`. */
  async isOriginLate(response: Promise<unknown>, ms: number): Promise<boolean> {
    return !(await this.#settles(response, ms, Promise.resolve()));
  }

  /** Whether a parent that stores a file fails to respond in the time that any holder gets. */
  async isParentLate(response: Promise<unknown>, parent: PopId): Promise<boolean> {
    const { clock, maxWaitMs } = this.#deps;
    const settles = this.#settles(response, this.replyMs(parent), Promise.resolve(), parent);
    return !(await atMost(clock, callDeadlineMs(maxWaitMs), settles));
  }

  /** Waits until a transfer has `begun`. Throws its error, or `PEER_TIMEOUT`. */
  async firstChunk(peer: PopId, begun: Promise<unknown>, { awaited }: Waiter): Promise<void> {
    await this.#record(peer, 'transfers', this.#within(begun, this.#chunkMs(peer), awaited));
  }

  /** Returns the deadline for a chunk from a peer, ms. */
  #chunkMs(peer: PopId): number {
    const usualMs = CHUNK_BYTES * (this.#deps.fetchTimes.of(peer).byteMs ?? 0);
    return this.replyMs(peer) + WORK_MS + 2 * usualMs;
  }

  /**
   * A parent that is late may be waiting for the origin, which another request would only burden. It gets more time if
   * it answers a request that needs no origin.
   */
  async #fetched(peer: PopId, site: SiteId, request: ReplicaRequest, waiter: Waiter): Offer {
    const { signal, awaited } = waiter;
    const controller = new AbortController();
    // Node keeps a signal from `AbortSignal.any` in a global set while it has a listener, with all that this can reach.
    const cancel = () => controller.abort(signal?.reason);
    if (signal?.aborted) cancel();
    else signal?.addEventListener('abort', cancel);
    const offer = this.#fetch(peer, request, controller.signal).finally(() =>
      signal?.removeEventListener('abort', cancel),
    );
    if (await this.#settles(offer, this.replyMs(peer), awaited)) return offer;
    const probe = this.#requests.send(peer, { key16: request.key16, variant: request.variant });
    if (!(await this.#settles(Promise.race([offer, probe]), this.replyMs(peer), awaited, peer))) {
      controller.abort(new PresageError('PEER_TIMEOUT'));
      throw controller.signal.reason;
    }
    const usualMs = Math.max(
      this.#deps.fetchTimes.of(site).firstByteMs ?? 0,
      this.#largeFetchMs.get(peer) ?? 0,
    );
    return this.#within(offer, WORK_MS + 2 * usualMs, awaited);
  }

  async #fetch(peer: PopId, request: ReplicaRequest, signal: AbortSignal): Offer {
    const { clock } = this.#deps;
    const startedAt = clock.monotonic();
    const offered = await this.#requests.send(peer, request, signal);
    // A large body explains a delay, even if the client has gone to the origin by now.
    if (offered && offered.replica.size > CHUNK_BYTES / 2) {
      this.#largeFetchMs.set(peer, clock.monotonic() - startedAt);
      this.#breakers.succeeded(peer, 'fetches');
    }
    return offered;
  }

  /** Returns the deadline for a reply from a peer's store, ms. It may have to wait for large bodies before it. */
  replyMs(peer: PopId): number {
    const { fetchTimes, peers, maxWaitMs } = this.#deps;
    // The first call also opens a stream.
    const usualMs = fetchTimes.of(peer).firstByteMs ?? 2 * (peers.roundTripMs(peer) ?? 0);
    // At worst, the connection is as cold as one to an origin.
    const bodiesMs = transferMs({ ...fetchTimes.peer(peer), kind: 'origin' }, this.#inline.pending(peer));
    return maxWaitMs + Math.min(2 * usualMs, USUAL_MAX_MS) + Math.min(2 * bodiesMs, WORK_MS);
  }

  async #within<T>(work: Promise<T>, ms: number, awaited: Waiter['awaited']): Promise<T> {
    if (await this.#settles(work, ms, awaited)) return work;
    throw new PresageError('PEER_TIMEOUT');
  }

  /** Whether `work` settles before a client has waited for `ms`. Each reply of `peer` starts that time again. */
  #settles(work: Promise<unknown>, ms: number, awaited: Waiter['awaited'], peer?: PopId): Promise<boolean> {
    const { clock } = this.#deps;
    const { promise, resolve } = Promise.withResolvers<boolean>();
    const replies = peer ? this.#repliesOf(peer) : { count: 0 };
    let isSettled = false;
    let cancel: (() => void) | undefined;
    const settled = () => {
      isSettled = true;
      cancel?.();
      resolve(true);
    };
    const wait = (leftMs: number, count: number) => {
      if (leftMs < 0) return resolve(false);
      cancel = clock.after(TICK_MS, () => wait(replies.count > count ? ms : leftMs - TICK_MS, replies.count));
    };
    work.then(settled, settled);
    void awaited?.then(() => isSettled || wait(ms, replies.count));
    return promise;
  }

  async #record<T>(peer: PopId, service: PeerService, work: Promise<T>): Promise<T> {
    const { clock } = this.#deps;
    this.#breakers.started(peer, service, clock.monotonic());
    try {
      const result = await work;
      this.#breakers.succeeded(peer, service);
      return result;
    } catch (thrown) {
      const error = coded(thrown);
      if (isFaultOfPeer(error) && this.#breakers.failed(peer, service, clock.monotonic()))
        this.#skipping(peer, service, error.code);
      throw error;
    }
  }
}

/** A failing origin, a full queue, a closed connection or a client that has left is not a fault of the peer. */
function isFaultOfPeer({ code, data }: PresageError): boolean {
  if (code === 'PEER_REFUSED') return /^(INTERNAL|STORE_)/.test(String(data.code));
  return code === 'PEER_TIMEOUT' || code === 'CONTENT_MISSING' || code.startsWith('WIRE_');
}
