import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { coded, codeOf, PresageError } from '../../../protocol/core/errors.ts';
import { type Key16, key16Of, type PopId, type SiteId } from '../../../protocol/core/ids.ts';
import { type Blobs, chunkHashOf } from '../../../protocol/core/ports/blobs.ts';
import type { Peers } from '../../../protocol/core/ports/peers.ts';
import type { Streams } from '../../../protocol/core/ports/streams.ts';
import { NO_TRACER } from '../../../protocol/core/ports/tracer.ts';
import type { Transfers } from '../../../protocol/core/ports/transfers.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import {
  type ArrivingReplica,
  arrived,
  type Replica,
  type ReplicaIndex,
  type ReplicaSource,
} from '../../../protocol/core/replica.ts';
import { sliceOf } from '../../../protocol/core/slices.ts';
import type { FetchTimes } from '../../../protocol/placement/fetch-times.ts';
import { isNear } from '../../../protocol/placement/miss-cost.ts';
import { InlineBodies } from '../../../protocol/replication/inline-bodies.ts';
import {
  adjustTimes,
  INLINE_BYTES,
  isTooOld,
  type OfferedReplica,
  type ReplicaRequest,
} from '../../../protocol/replication/messages.ts';
import type { OwnAudience } from '../../../protocol/sites/audience.ts';
import { ContentTransfer, type OfferedContent, type TransferProgress } from './content-transfer.ts';
import type { OfferValidator } from './offer-validator.ts';
import { ReplicaRequests } from './replica-requests.ts';
import { TransferTokens } from './tokens.ts';
import { callDeadlineMs, PeerWatchdog, type Waiter } from './watchdog.ts';

// Pulls fill the cache from peers. A peer is often nearer than the origin and saves its egress, but it may be slow, out
// of date or Byzantine. Misses and proactive replication both use this path.
//
// Tokyo lacks a file that Osaka and Seoul store. It requests an offer from the nearest holder: the signed metadata,
// with the body if that is small, or else the hash of each chunk. It then fetches chunks from both concurrently, and a
// waiting client is served while they arrive. If Osaka sends a corrupt chunk, the transfer continues with Seoul.
//
// - No byte or response header from a peer is used before `OfferValidator` has accepted its offer.
// - A replica is stored only if its body matches the signed hash, and its purge fence covers all matching purges.
// - Background pulls wait for bandwidth (`pace`), but only until a client waits for the response.
// - If no holder delivers, the caller decides whether to request the origin.

export interface PullerDeps extends Pick<World, 'clock' | 'demand' | 'log' | 'metrics' | 'tracer'> {
  readonly index: ReplicaIndex;
  readonly blobs: Blobs;
  readonly streams: Streams;
  readonly peers: Peers;
  readonly transfers: Transfers;
  readonly offers: Pick<OfferValidator, 'begin' | 'unproven'>;
  site(id: SiteId): Site | undefined;
  readonly audience: OwnAudience;
  readonly maxObjectBytes: number;
  /** Receives how long fetches from peers take. */
  readonly fetchTimes: FetchTimes;
  /** See `WatchdogDeps.maxWaitMs`. */
  readonly maxWaitMs: number;
}

/** A request to fetch a replica from other PoPs. */
export interface Pull extends Waiter {
  readonly key16: Key16;
  readonly source: ReplicaSource;
  readonly variant?: string;
  /** See `ReplicaRequest.maxAgeMs`. */
  readonly maxAgeMs?: number;
  /** Whether no client has read the copy that this pull refreshes. */
  readonly isUnread?: boolean;
  /** See `ReplicaRequest.fetchOnBehalf`. */
  readonly fetchOnBehalf?: ReplicaRequest['fetchOnBehalf'];
  /** Called if a parent could not share the origin's response. */
  readonly onUncacheable?: () => void;
  /** Tells with which headers a holder claims to have got its replica, even if that is then refused. */
  readonly onOffer?: (offered: Pick<Replica, 'variant' | 'clientHeaders'>) => void;
  /**
   * Whether a slice is part of a download or of proactive replication, for which throughput matters more than latency.
   */
  readonly isBulk?: boolean;
  /** Set if a client waits or will come soon: the expected size, for which one request should then be enough. */
  readonly urgentBytes?: number;
  /** Returns the byte at which a client will begin to read a body of this size. */
  readonly firstByteOf?: (size: number) => number | undefined;
  /** Whether a replica that came with its body is only served, and not stored. */
  readonly passesThrough?: (replica: Replica) => boolean;
  /** Resolves when `bytes` more may be requested. Absent if a client caused the pull. */
  readonly pace?: (bytes: number) => Promise<void>;
  /** See `ContentTransferOptions.beforeStore`. */
  readonly beforeStore?: (() => Promise<void>) | undefined;
}

/** PoPs that store a blob, starting with the one that made the offer. */
type Holders = readonly [PopId, ...PopId[]];

/** Maximum number of holders from which an offer is requested. */
const OFFERS_MAX = 4;
/** Maximum size of the bodies that clients have received, and that are not stored yet, bytes. */
const UNWRITTEN_BYTES_MAX = 16 << 20;

/** Fetches replicas from other PoPs. */
export class Puller {
  readonly watchdog: PeerWatchdog;
  readonly unproven: OfferValidator['unproven'];
  readonly #deps: PullerDeps;
  readonly #requests: ReplicaRequests;
  readonly #inline = new InlineBodies();
  readonly #arriving = new Map<Key16, OfferedContent>();
  /** Running transfers with their start, monotonic ms. */
  readonly #running = new Map<ContentTransfer, number>();
  #unwrittenBytes = 0;

  constructor(deps: PullerDeps) {
    this.#deps = deps;
    this.#requests = new ReplicaRequests(
      deps.streams,
      deps.clock,
      callDeadlineMs(deps.maxWaitMs),
      (holder, ms) => deps.fetchTimes.firstByte(holder, ms),
      deps.tracer,
    );
    this.unproven = deps.offers.unproven;
    this.watchdog = new PeerWatchdog(this.#requests, this.#inline, deps);
  }

  /** Returns a replica that may be served, or `undefined` if no holder had one that may be stored here. */
  async pull(request: Pull, holders: readonly PopId[]): Promise<ArrivingReplica | undefined> {
    const usable = holders.filter(
      (pop) => !this.watchdog.skips(pop, request.fetchOnBehalf ? 'fetches' : 'offers'),
    );
    const near = this.#byDistance(usable).slice(0, OFFERS_MAX);
    const senders = new Set(near.filter((pop) => !this.watchdog.skips(pop, 'transfers')));
    const accept = this.#deps.offers.begin(request.key16);
    for (const holder of near) {
      // An offer can contain a whole slice, which a cancelled pull would discard.
      if (request.signal?.aborted) return undefined;
      const received = await this.#offer(request, holder);
      const offered = received && accept(holder, received);
      if (received) request.onOffer?.(received.replica);
      else senders.delete(holder);
      if (!offered || (typeof offered.body === 'string' && !senders.has(holder))) continue;
      try {
        return await this.#take(request, offered, holder, [...senders]);
      } catch (error) {
        if (request.signal?.aborted) throw new PresageError('CANCELLED');
        senders.delete(holder);
        const code = codeOf(error);
        this.#deps.metrics.count('pull_failures_total', { code });
        if (code === 'CONTENT_MISMATCH' && typeof offered.body !== 'string')
          this.watchdog.countGarbled(holder);
        this.#deps.log.debug('pull failed', { key16: request.key16, holder, code });
        if (code === 'STORE_FULL' || code === 'CONTENT_FENCED') return undefined;
      }
    }
    return undefined;
  }

  /** Returns the progress of all running transfers, oldest first. */
  progress(): TransferProgress[] {
    const now = this.#deps.clock.monotonic();
    return [...this.#running].map(([transfer, startedAt]) => transfer.progress(now - startedAt));
  }

  /** Returns a replica whose blob is still arriving. Its chunks can already be served to peers. */
  arriving(key16: Key16): OfferedContent | undefined {
    return this.#arriving.get(key16);
  }

  #byDistance(holders: readonly PopId[]): PopId[] {
    const { peers } = this.#deps;
    const connected = new Set(peers.connected());
    const distance = (pop: PopId) => peers.roundTripMs(pop) ?? Number.MAX_SAFE_INTEGER;
    return holders
      .filter((pop) => connected.has(pop))
      .sort((a, b) => distance(a) - distance(b) || (a < b ? -1 : 1));
  }

  async #offer(request: Pull, holder: PopId, arriving = false): Promise<OfferedReplica | undefined> {
    const { demand, metrics, clock, fetchTimes, transfers } = this.#deps;
    const { urgentBytes } = request;
    const source = fetchTimes.peer(holder);
    const inlineBytes = urgentBytes && this.#inline.reserve(holder, source, urgentBytes);
    const needsPort =
      urgentBytes === undefined ? request.isBulk && !request.pace : (inlineBytes ?? 0) < urgentBytes;
    // The handshake then overlaps with this call.
    if (needsPort && !isNear(source)) transfers.prepare(holder);
    const startedAt = clock.monotonic();
    const message: ReplicaRequest = {
      key16: request.key16,
      variant: request.variant,
      fetchOnBehalf: request.fetchOnBehalf,
      maxAgeMs: request.maxAgeMs,
      purpose: request.isUnread ? 'copy' : undefined,
      arriving,
      inlineBytes,
    };
    try {
      const offered = await this.watchdog.offer(holder, message, request, request.fetchOnBehalf?.site);
      if (offered && typeof offered.body !== 'string' && !request.fetchOnBehalf)
        fetchTimes.peerTransfer(
          holder,
          offered.body.length,
          clock.monotonic() - startedAt - source.firstByteMs,
        );
      return offered && this.#acceptable(request, offered) ? adjustTimes(offered, demand.now()) : undefined;
    } catch (error) {
      const { code, data } = coded(error);
      if (code.startsWith('WIRE_') || code === 'CONTENT_MISMATCH') this.watchdog.countGarbled(holder);
      if (data.code === 'CONTENT_UNCACHEABLE') request.onUncacheable?.();
      // The peer's reason tells an operator more than `PEER_REFUSED`.
      else metrics.count('pull_failures_total', { code: String(data.code ?? code) });
      return undefined;
    } finally {
      if (inlineBytes) this.#inline.release(holder, inlineBytes);
    }
  }

  /** Validates the site, key, age and size of an offer before any chunk is requested. */
  #acceptable(request: Pull, { replica, sentAt }: OfferedReplica): boolean {
    if (isTooOld(replica, request, sentAt)) return false;
    if (replica.variant !== (request.variant ?? replica.variant)) return false;
    const site = this.#deps.site(replica.site);
    if (!site || !this.#deps.audience.allowsSelf(site)) return false;
    if (key16Of(replica.key, site.secret) !== request.key16) return false;
    return replica.size <= this.#deps.maxObjectBytes;
  }

  async #take(
    request: Pull,
    offered: OfferedReplica,
    holder: PopId,
    holders: readonly PopId[],
  ): Promise<ArrivingReplica | undefined> {
    const { blobs } = this.#deps;
    const replica: Replica = { ...offered.replica, key16: request.key16, source: request.source };
    const { body } = offered;
    if (typeof body !== 'string') {
      await request.pace?.(replica.size);
      return this.#takeBody(request, replica, verified(replica, body));
    }
    if (!blobs.has(replica.content))
      // A slice is a single chunk, which further sources cannot speed up.
      return sliceOf(replica.key)
        ? this.#receive(request, replica, { ...offered, receivers: [] }, [holder])
        : this.#receive(request, replica, offered, [holder, ...holders]);
    // The blob may have been stored unencrypted for a public site.
    if (this.#isPrivate(replica)) await blobs.encrypt(replica.content);
    const stored = await this.#adopt(replica);
    return stored && arrived(stored);
  }

  /** Stores a body that came with its offer. A client need not wait for the disk, unless that falls behind. */
  async #takeBody(request: Pull, replica: Replica, body: Uint8Array): Promise<ArrivingReplica | undefined> {
    const { index, metrics } = this.#deps;
    metrics.count('pulled_bytes_total', { source: request.source }, body.length);
    if (request.passesThrough?.(replica) && index.validity(replica) === 'valid')
      return { replica: { ...replica, body }, stored: Promise.resolve(undefined) };
    this.#unwrittenBytes += body.length;
    const storing = this.#adoptWith(replica, body).finally(() => {
      this.#unwrittenBytes -= body.length;
    });
    const isEarly = request.urgentBytes !== undefined && this.#unwrittenBytes <= UNWRITTEN_BYTES_MAX;
    // This PoP may know of a purge or a newer version that the peer did not know of.
    if (!isEarly || index.validity(replica) !== 'valid')
      return storing.then((stored) => stored && arrived(stored));
    const stored = storing.catch((error: unknown) => {
      metrics.count('pull_failures_total', { code: codeOf(error) });
      return undefined;
    });
    return { replica: { ...replica, body }, stored };
  }

  /** Returns when the content is stored, or earlier if a client waits for it and its first chunk has arrived. */
  async #receive(
    request: Pull,
    replica: Replica,
    offered: OfferedReplica,
    holders: Holders,
  ): Promise<ArrivingReplica | undefined> {
    const { index, metrics, log, tracer = NO_TRACER } = this.#deps;
    const { key16, source, signal, awaited } = request;
    const controller = new AbortController();
    const cancel = () => controller.abort();
    signal?.addEventListener('abort', cancel);
    const content = { replica, chunks: offered.chunks };
    const transfer = this.#transfer(request, content, offered, holders, controller.signal);
    this.#arriving.set(key16, content);
    this.#running.set(transfer, this.#deps.clock.monotonic());
    const whole = tracer
      .call({ name: 'peer transfer', attributes: { 'presage.bytes': replica.size } }, () => transfer.run())
      .then(() => {
        metrics.count('pulled_bytes_total', { source }, replica.size);
        return this.#adopt(replica);
      })
      .finally(() => {
        this.#running.delete(transfer);
        if (this.#arriving.get(key16) === content) this.#arriving.delete(key16);
      });
    await this.watchdog
      .firstChunk(holders[0], Promise.race([whole, transfer.begun]), request)
      .catch(async (error: unknown) => {
        cancel();
        // The next transfer resumes the same file.
        await whole.catch(() => undefined);
        throw error;
      });
    const isRead = awaited && Promise.all([awaited, transfer.begun]).then(() => 'arriving' as const);
    const first = await (isRead ? Promise.race([whole, isRead]) : whole);
    // This PoP may know of a purge or a newer version that the peer did not know of.
    const adopted = first === 'arriving' && index.validity(replica) !== 'valid' ? await whole : first;
    if (adopted !== 'arriving') return adopted && arrived(adopted);
    signal?.removeEventListener('abort', cancel);
    const stored = whole.catch((error: unknown) => {
      const code = codeOf(error);
      metrics.count('pull_failures_total', { code });
      log.warn('blob transfer failed while a client was reading', { key16, code, reason: String(error) });
      return undefined;
    });
    return { replica, stored };
  }

  #transfer(
    { source, pace, awaited, firstByteOf, beforeStore }: Pull,
    content: OfferedContent,
    { body, receivers }: OfferedReplica,
    holders: Holders,
    signal: AbortSignal,
  ): ContentTransfer {
    const { peers, clock, log } = this.#deps;
    const { replica } = content;
    const { key16, variant } = replica;
    const tokens = new TransferTokens(
      replica,
      (holder) => this.#offer({ key16, source, variant, awaited }, holder, true),
      () => clock.monotonic(),
    );
    tokens.put(holders[0], String(body));
    const connected = new Set(peers.connected());
    return new ContentTransfer(this.#deps, content, {
      tokens,
      signal,
      pace,
      awaited,
      firstByte: firstByteOf?.(replica.size),
      beforeStore,
      encrypted: this.#isPrivate(replica),
      holders: [...new Set(holders)],
      receivers: receivers.filter(
        (pop) => connected.has(pop) && !holders.includes(pop) && !this.watchdog.skips(pop, 'transfers'),
      ),
      damaged: (holder, chunk) => {
        log.warn('a peer sent a damaged chunk', { key16, holder, chunk });
        this.watchdog.countGarbled(holder);
        // Report the damage, or the holder would keep offering the blob.
        void this.#requests.send(holder, { key16, variant, damaged: chunk }).catch(() => undefined);
      },
    });
  }

  #isPrivate({ site }: Replica): boolean {
    return this.#deps.site(site)?.private ?? true;
  }

  /** Small bodies are stored with their record, and others as blobs. */
  async #adoptWith(replica: Replica, body: Uint8Array): Promise<Replica | undefined> {
    const { blobs, index } = this.#deps;
    if (body.length <= INLINE_BYTES) return index.adopt({ ...replica, body });
    await blobs.put(body, { encrypted: this.#isPrivate(replica) });
    return this.#adopt(replica);
  }

  async #adopt(replica: Replica): Promise<Replica | undefined> {
    const { blobs, index } = this.#deps;
    const size = blobs.size(replica.content);
    // No replica refers to the blob yet, so a full store may have deleted it.
    if (size === undefined) throw new PresageError('CONTENT_MISSING');
    // If the blob was already stored, the size that the peer states has not been verified yet.
    if (size !== replica.size) throw new PresageError('CONTENT_MISMATCH');
    return index.adopt(replica);
  }
}

/** Returns the body that a peer sent. Throws `CONTENT_MISMATCH` if it is not the content of the replica. */
function verified(replica: Replica, body: Uint8Array): Uint8Array {
  if (chunkHashOf(body) !== replica.content || body.length !== replica.size)
    throw new PresageError('CONTENT_MISMATCH');
  return body;
}
