import type { Downloads, FileOfSite } from '../../../actors/services/preload/parts.ts';
import type { PreloadFinding } from '../../../actors/services/preload/tables.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { key16Of, type PopId } from '../../../protocol/core/ids.ts';
import { rendezvous } from '../../../protocol/core/math/rendezvous.ts';
import { atMost, sleep } from '../../../protocol/core/ports/waiting.ts';
import { isShareable } from '../../../protocol/replication/messages.ts';
import { type FileReply, PRELOAD_FILE_PROTOCOL } from '../../../protocol/replication/preload/messages.ts';
import { nameOf, type Preload } from '../../../protocol/replication/preload/preload.ts';
import { type FailureReason, failure } from '../../../protocol/replication/preload/progress.ts';
import { isCanonicalKey } from '../../../protocol/sites/key.ts';
import { keyingOf } from '../../../protocol/sites/keying.ts';
import { FairQueue, type SlotClaim } from '../../platform/fair-queue.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import { streamsFromParents } from '../cluster/parents/eligibility.ts';
import { placeOf } from '../semantics/named-content.ts';
import type { PreloadParts } from './parts.ts';
import { failed, type VerificationOutcome, VerifiedPreloads } from './verified-files.ts';

/** Files of one preload that are checked concurrently. */
const CONCURRENT_FILES = 32;
/** Time after which a PoP replies that it is still fetching, and the deadline of such a call, real ms. */
const REPLY_MS = 5_000;
const CALL_MS = 20_000;
const PENDING_PAUSE_MS = 200;
/** Time after which a PoP stops waiting for another one, real ms. Its own miss then shares a download in progress. */
const MAX_WAIT_MS = 15 * 60_000;
/** Pauses between the attempts to get a file from a PoP that is connected, real ms. */
const RETRIES_MS = [250, 1_000, 3_000, 6_000];
/** Maximum number of files that are being fetched when a call for another one is put off. */
const FETCHES_MAX = 64;
const FAILURES_MAX = 65_536;
/** How long a failure stands before the origin is asked again, real ms. Other failures stand for the whole revision. */
const STANDS_MS: Partial<Record<FailureReason, number>> = {
  unavailable: 1_000,
  'not-found': 60_000,
  status: 60_000,
  'no-room': 600_000,
};

interface Fetch {
  readonly outcome: Promise<VerificationOutcome>;
  /** Resolves if the file is sliced, as soon as its head is stored. */
  readonly head: Promise<StoredResponse>;
}

/** Returns a function that creates the downloads of a preload. All preloads take turns. */
export function preloadDownloads(parts: PreloadParts): (preload: Preload, signal: AbortSignal) => Downloads {
  // A single preload gets half of the slots.
  const turns = new FairQueue(2 * CONCURRENT_FILES);
  return (preload, signal) => new PreloadDownloads(parts, preload, signal, turns);
}

/**
 * Lets each file leave the origin once: one PoP fetches or revalidates it, and the others replicate from that PoP. For a
 * sliced file, it is their parent, so they read along through its relays. Unlike a miss, they do not fall back to the origin
 * when it is slow, and they also take over its failures.
 */
class PreloadDownloads implements Downloads {
  readonly #parts: PreloadParts;
  readonly #preload: Preload;
  readonly #signal: AbortSignal;
  readonly #files: VerifiedPreloads;
  readonly #turns: FairQueue;
  /** By position in the list. Times are monotonic ms. */
  readonly #fetches = new Map<number, Fetch>();
  readonly #failures = new BoundedMap<number, { outcome: VerificationOutcome; until: number }>(FAILURES_MAX);

  constructor(parts: PreloadParts, preload: Preload, signal: AbortSignal, turns: FairQueue) {
    this.#turns = turns;
    this.#parts = parts;
    this.#preload = preload;
    this.#signal = signal;
    this.#files = new VerifiedPreloads(parts, preload, signal);
  }

  async hold(...request: Parameters<Downloads['hold']>): ReturnType<Downloads['hold']> {
    let claim: SlotClaim | undefined;
    await new Promise<void>((resolve) => {
      claim = this.#turns.claim(nameOf(this.#preload), resolve);
    });
    try {
      this.#signal.throwIfAborted();
      const { stored, ...outcome } = await this.#hold(...request);
      return stored
        ? { ...outcome, scopes: this.#parts.store.purges.handle(stored.replica).scopes }
        : outcome;
    } finally {
      claim?.release();
    }
  }

  async #hold(
    file: FileOfSite,
    index: number,
    before: PreloadFinding | undefined,
    fetchers: () => readonly PopId[],
  ): Promise<VerificationOutcome> {
    const refusal = this.#refusalOf(file);
    if (refusal) return refusal;
    if (before) this.#files.remember(file, before);
    // Wait for a fetch on behalf of a peer, or the file would be read and hashed twice.
    await this.#fetches.get(index)?.outcome;
    const stored = await this.#files.inStore(file).catch(() => undefined);
    if (stored && stored.failure?.reason !== 'wrong-hash') return stored;
    // Do not go through one peer if the site has `verify`, which demands evidence that a single PoP cannot give.
    if ((file.site.verify ?? 'none') !== 'none') return this.#fetch(file, index).outcome;
    const place = placeOf({ key: file.key, key16: key16Of(file.key, file.site.secret) });
    const tried = new Set<PopId>();
    for (;;) {
      const [fetcher] = rendezvous(place, fetchers()).filter((pop) => !tried.has(pop));
      if (!fetcher || fetcher === this.#parts.self.pop) return this.#fetch(file, index).outcome;
      const outcome = await this.#through(fetcher, file, index);
      if (outcome) return outcome;
      tried.add(fetcher);
    }
  }

  async serve(file: FileOfSite, index: number, readsAlong: boolean): Promise<FileReply> {
    if (this.#fetches.size >= FETCHES_MAX && !this.#fetches.has(index)) return { kind: 'pending' };
    const refusal = this.#refusalOf(file);
    if (refusal) return replyWith(refusal);
    const { outcome, head } = this.#fetch(file, index);
    const begun = readsAlong ? [head.then((stored) => ({ stored, failure: undefined }))] : [];
    const first = await atMost(this.#parts.clock, REPLY_MS, Promise.race([outcome, ...begun]));
    return first && !this.#signal.aborted ? replyWith(first) : { kind: 'pending' };
  }

  /** The list may come from a faulty PoP, or be older than the charter. */
  #refusalOf(file: FileOfSite): VerificationOutcome | undefined {
    const { sites, files } = this.#parts;
    if (sites.ofKey(file.key)?.id !== file.site.id || !isCanonicalKey(file.key, keyingOf(file.site)))
      return failed(failure('uncacheable', 'no client of the site can request this key'));
    const why = files.forbids(file);
    return why && failed(why);
  }

  /** Returns undefined if `fetcher` cannot provide the file. */
  async #through(fetcher: PopId, file: FileOfSite, index: number): Promise<VerificationOutcome | undefined> {
    const { streams, peers, clock, store } = this.#parts;
    const { id, site, revision } = this.#preload;
    const signal = this.#signal;
    const waitUntil = clock.monotonic() + MAX_WAIT_MS;
    for (let retries = 0; peers.connected().includes(fetcher) && clock.monotonic() < waitUntil;) {
      signal.throwIfAborted();
      const isFirstTry = retries === 0;
      const readsAlong = isFirstTry && streamsFromParents(file.site);
      const reply = await streams
        .call(
          fetcher,
          PRELOAD_FILE_PROTOCOL,
          { id, site, index, revision, readsAlong },
          { deadlineMs: CALL_MS },
        )
        .catch(() => undefined);
      if (reply?.kind === 'declined') return undefined;
      if (reply?.kind === 'failed') return failed(reply.failure);
      if (reply?.kind === 'held') {
        const { kept } = store.replicas.catalogue;
        if (reply.size > kept.room.bytes && !(await this.#parts.files.find(file)))
          return failed(failure('no-room'));
        const outcome = await this.#files
          .fromPeer(file, fetcher, reply.variant, { isFirstTry, readsAlong })
          .catch(() => undefined);
        if (outcome && outcome.failure?.reason !== 'wrong-hash') return outcome;
      }
      const pauseMs = reply?.kind === 'pending' ? PENDING_PAUSE_MS : RETRIES_MS[retries++];
      if (pauseMs === undefined) break;
      await sleep(clock, pauseMs);
    }
    return undefined;
  }

  /** Gets a file without asking another PoP to fetch it, once for all callers. */
  #fetch(file: FileOfSite, index: number): Fetch {
    return this.#fetches.getOrInsertComputed(index, () => {
      const { promise: head, resolve } = Promise.withResolvers<StoredResponse>();
      return {
        head,
        outcome: this.#fetchOnce(file, index, resolve).finally(() => this.#fetches.delete(index)),
      };
    });
  }

  async #fetchOnce(
    file: FileOfSite,
    index: number,
    begun: (head: StoredResponse) => void,
  ): Promise<VerificationOutcome> {
    const { clock } = this.#parts;
    if (this.#signal.aborted) return failed(failure('unavailable'));
    const known = this.#failures.get(index);
    if (known && clock.monotonic() < known.until) {
      // A client may have brought the file in the meantime.
      return (await this.#files.inStore(file).catch(() => undefined)) ?? known.outcome;
    }
    const outcome = await this.#files.fromAnywhere(file, begun);
    const standsMs = outcome.failure && (STANDS_MS[outcome.failure.reason] ?? Number.POSITIVE_INFINITY);
    if (standsMs) this.#failures.set(index, { outcome, until: clock.monotonic() + standsMs });
    return outcome;
  }

  forgetFailures(): void {
    this.#failures.clear();
  }
}

function replyWith({ stored, failure: why }: Pick<VerificationOutcome, 'stored' | 'failure'>): FileReply {
  if (stored && isShareable(stored.headers))
    return { kind: 'held', variant: stored.replica.variant, size: (stored.file ?? stored.replica).size };
  const isOwn = !why || why.reason === 'no-room' || why.reason === 'too-large';
  return isOwn ? { kind: 'declined' } : { kind: 'failed', failure: why };
}
