import { GainLedger } from '../../protocol/admin/monitoring/gain-ledger.ts';
import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import type { Key16 } from '../../protocol/core/ids.ts';
import { CHUNK_BYTES } from '../../protocol/core/ports/blobs.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { Replica } from '../../protocol/core/replica.ts';
import { sliceOf } from '../../protocol/core/slices.ts';
import { transferMs } from '../../protocol/placement/miss-cost.ts';
import type { ReplicaUtility } from '../../protocol/placement/replica-utility.ts';
import type { ReplicationKind, UnusedReplica } from '../../protocol/placement/replication-accounts.ts';
import type { FetchedAhead, ServedRequest } from '../http/cache/observation.ts';

/** Number of fetches that are remembered until the first use of their replica. */
const FETCHES_MAX = 20_000;

/** Number of preloaded files whose first hit is remembered. */
const PRELOADED_MAX = 65_536;

/** Times are monotonic ms. */
interface Fetch {
  readonly startedAt: number;
  ended?: {
    readonly at: number;
    readonly size: number;
    readonly bytes: number;
    readonly isFromOrigin: boolean;
  };
}

type Utility = Pick<ReplicaUtility, 'fetchTimes' | 'firstUse' | 'missMs'>;

/** Enters in the ledger what proactive replicas cost, and what their first uses save. */
export class Gains {
  readonly ledger = new GainLedger();
  readonly #utility: Utility;
  readonly #world: Pick<World, 'clock' | 'demand'>;
  readonly #fetches = new BoundedMap<Key16, Fetch>(FETCHES_MAX);
  /** A replica stays unused until its first request is counted as demand. Further ones may come before that. */
  readonly #entered = new WeakSet<UnusedReplica>();
  /** A renewal, or a read from disk, makes a preloaded response look unused again. */
  readonly #usedPreloads = new BoundedMap<Key16, true>(PRELOADED_MAX);

  constructor(utility: Utility, world: Pick<World, 'clock' | 'demand'>) {
    this.#utility = utility;
    this.#world = world;
  }

  /** Follows a fetch for which no client waits yet. `done` must not reject. */
  fetching(key16: Key16, done: Promise<FetchedAhead | undefined>): void {
    const { clock } = this.#world;
    const fetch: Fetch = { startedAt: clock.monotonic() };
    this.#fetches.set(key16, fetch);
    void done.then((fetched) => {
      if (!fetched || sliceOf(fetched.replica.key)) this.#fetches.delete(key16);
      if (!fetched) return;
      const { replica, bytes, isFromOrigin } = fetched;
      fetch.ended = { at: clock.monotonic(), size: replica.size, bytes, isFromOrigin };
      // A parent enters what it fetches from the origin for this PoP.
      const figure = replica.provenance ? 'replicatedPeerBytes' : 'replicatedOriginBytes';
      this.ledger.add(replica.site, clock.now(), { [figure]: bytes });
    });
  }

  /** Follows a pull from other PoPs that bypasses the edge, as in warming. */
  pulling(key16: Key16, stored: Promise<Replica | undefined>): void {
    const done = stored.then((replica) => replica && { replica, bytes: replica.size, isFromOrigin: false });
    this.fetching(
      key16,
      done.catch(() => undefined),
    );
  }

  /** Enters the reason for a replica. Its size includes its slices, whose fetches do not know that reason. */
  copied(kind: ReplicationKind, { key16, site, size }: Replica): void {
    const fetch = this.#fetches.get(key16)?.ended;
    const wasRevalidated = fetch?.bytes === 0 && fetch.size === size;
    if (!wasRevalidated) this.ledger.add(site, this.#world.clock.now(), { [`${kind}Bytes`]: size });
  }

  /** Enters the first hit on a preloaded file. It has saved at least the wait for the head of a miss. */
  preloadUsed({ key16, site, hit, waitMs }: ServedRequest): void {
    if (hit !== 'hit' || this.#usedPreloads.get(key16)) return;
    this.#usedPreloads.set(key16, true);
    const preloadSavedMs = this.#utility.missMs(key16, site.id) - waitMs;
    this.ledger.add(site.id, this.#world.clock.now(), { preloadUses: 1, preloadSavedMs });
  }

  /** Enters a miss, or the first use of a proactive replica. */
  served(served: ServedRequest): void {
    const { clock, demand } = this.#world;
    const { key16, site, hit, mirrored, bytes, waitMs, durationMs } = served;
    if (hit === 'miss' || hit === 'peer') {
      // The wait for the head is counted for all responses. A slow client's own link must not count as a wait.
      const bodyMs = Math.min(
        durationMs - waitMs,
        transferMs(this.#utility.fetchTimes.origin(site.id), bytes),
      );
      this.ledger.add(site.id, clock.now(), { waitMs: bodyMs });
    }
    const now = clock.monotonic();
    const own = this.#fetches.get(key16);
    const endedAt = own?.ended?.at ?? now;
    const hasJoined = own !== undefined && !served.askedOrigin && endedAt >= now - durationMs;
    if (!mirrored && !hasJoined) return;
    const size = Math.max(served.size, bytes);
    const fetch = own && {
      ms: size > (own.ended?.size ?? size) && size > CHUNK_BYTES ? undefined : endedAt - own.startedAt,
      isFromOrigin: own.ended?.isFromOrigin ?? hit === 'miss',
    };
    const use = this.#utility.firstUse(key16, { site: site.id, size, fetch }, demand.now());
    if (!use || this.#entered.has(use.replica)) return;
    const { replica, miss } = use;
    this.#entered.add(replica);
    // A client that reads more slowly than the miss would have arrived still gets its first byte earlier.
    const headMs = hit === 'hit' ? Math.min(miss.ms, this.#utility.missMs(key16, site.id)) - waitMs : 0;
    const replaced = replica.size || size;
    this.ledger.add(site.id, clock.now(), {
      uses: 1,
      [replica.account.kind]: Math.max(miss.ms - durationMs, headMs),
      [`${replica.account.kind}Used`]: replaced,
      replacedOriginBytes: miss.originChance * replaced,
      replacedPeerBytes: (1 - miss.originChance) * replaced,
    });
  }
}
