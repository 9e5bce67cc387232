import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Key16, PopId } from '../../../protocol/core/ids.ts';
import { rendezvous } from '../../../protocol/core/math/rendezvous.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Streams } from '../../../protocol/core/ports/streams.ts';
import { type IssuedPurge, key16OfPurge } from '../../../protocol/purge/invalidation/purge.ts';
import { CLAIM_MS, CLAIM_PROTOCOL, type Claim, Claims } from '../../../protocol/replication/claims.ts';
import type { PeerWatchdog, Waiter } from './watchdog.ts';

/** Home PoPs that are asked in turn, before a PoP fetches without a claim. */
const HOME_ATTEMPTS = 2;
/** How long the slices of a file use one reply, real ms. */
const REUSE_MS = CLAIM_MS / 3;
const REPLIES_MAX = 16_384;

export interface FetchersDeps {
  readonly self: PopId;
  readonly streams: Streams;
  readonly clock: Clock;
  readonly watchdog: Pick<PeerWatchdog, 'skips' | 'reply' | 'deadlineMs'>;
}

/**
 * Lets one PoP request a file from the origin for the whole cluster. The home PoP of the file only says which: the first
 * that wants it. So no PoP repeats the request of another one's client.
 */
export class Fetchers {
  readonly #deps: FetchersDeps;
  readonly #claims = new Claims();
  readonly #pending = new Map<Key16, Promise<readonly PopId[]>>();
  /** The last reply for each file, with its monotonic time, ms. */
  readonly #replies = new BoundedMap<Key16, { readonly fetchers: readonly PopId[]; readonly at: number }>(
    REPLIES_MAX,
  );
  /** The monotonic time until which peers may take this PoP for the fetcher of each file, ms. */
  readonly #ownUntil = new BoundedMap<Key16, number>(REPLIES_MAX);

  constructor(deps: FetchersDeps) {
    this.#deps = deps;
    deps.streams.handle(CLAIM_PROTOCOL, async (from, claim) =>
      this.#claims.grant(from, claim, deps.clock.monotonic()),
    );
  }

  /** Returns the home PoP of a file, which is one of `peers` or this PoP, and then its substitutes. */
  homesOf(key16: Key16, peers: readonly PopId[]): PopId[] {
    const { self, watchdog } = this.#deps;
    return rendezvous(key16, [self, ...peers.filter((pop) => !watchdog.skips(pop, 'claims'))]);
  }

  /** Returns the PoPs that fetch a file, which may include this one. Never rejects. */
  async claim(claim: Claim, peers: readonly PopId[], waiter: Waiter): Promise<readonly PopId[]> {
    const claiming = this.#claim(claim, peers, waiter);
    this.#pending.set(claim.key16, claiming);
    const fetchers = await claiming;
    if (this.#pending.get(claim.key16) === claiming) this.#pending.delete(claim.key16);
    return fetchers;
  }

  /** Returns the result of a recent or running claim, so that each slice of a file does not need its own. */
  recent(key16: Key16): readonly PopId[] | Promise<readonly PopId[]> | undefined {
    const reply = this.#replies.get(key16);
    const isRecent = reply && this.#deps.clock.monotonic() - reply.at < REUSE_MS;
    return isRecent ? reply.fetchers : this.#pending.get(key16);
  }

  /** Whether this PoP fetches a file for the cluster. Peers may rely on a claim for a while after it has ended. */
  isOwn(key16: Key16): boolean {
    // The home PoP's reply may reach another PoP first.
    if (this.#pending.has(key16)) return true;
    return this.#deps.clock.monotonic() < (this.#ownUntil.get(key16) ?? 0);
  }

  /** See `Claims.purged`. */
  purged(purges: readonly IssuedPurge[]): void {
    for (const { body } of purges) this.#claims.purged(key16OfPurge(body), this.#deps.clock.monotonic());
  }

  async #claim(claim: Claim, peers: readonly PopId[], waiter: Waiter): Promise<readonly PopId[]> {
    const { self, clock } = this.#deps;
    for (const home of this.homesOf(claim.key16, peers).slice(0, HOME_ATTEMPTS)) {
      if (waiter.signal?.aborted) break;
      const fetchers = await this.#ask(home, claim, waiter);
      // A home PoP that has not replied in time may still grant the claim.
      if (!fetchers || fetchers.includes(self))
        this.#ownUntil.set(claim.key16, clock.monotonic() + 2 * CLAIM_MS);
      if (!fetchers) continue;
      this.#replies.set(claim.key16, { fetchers, at: clock.monotonic() });
      return fetchers;
    }
    return [self];
  }

  /** Returns `undefined` if the home PoP does not reply. */
  async #ask(home: PopId, claim: Claim, waiter: Waiter): Promise<readonly PopId[] | undefined> {
    const { self, streams, clock, watchdog } = this.#deps;
    if (home === self) return this.#claims.grant(self, claim, clock.monotonic());
    if (!streams.speaks(home, CLAIM_PROTOCOL)) return [home];
    const { signal } = waiter;
    const call = streams.call(home, CLAIM_PROTOCOL, claim, {
      deadlineMs: watchdog.deadlineMs,
      ...(signal && { signal }),
    });
    return watchdog.reply(home, 'claims', call, waiter).catch(() => undefined);
  }
}
