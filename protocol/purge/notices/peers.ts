import type { PopId } from '../../core/ids.ts';
import type { Reconciliation } from './reconciliation.ts';

/** Interval at which this PoP reconciles with some peers in turn, ms. This alone makes delivery certain. */
const RECONCILE_EVERY_MS = 10_000;
/** Peers per such round. Notices spread like an epidemic, so a few are enough. */
const PEERS_PER_ROUND = 3;
/** Maximum number of concurrent reconciliations. Each may hold two frames of 1 MiB. */
const MAX_RECONCILIATIONS = 8;
/** Delay before a failed reconciliation is repeated, ms. It doubles up to `RECONCILE_EVERY_MS`. */
const RETRY_MS = 1_000;

interface Peer {
  reconciliation: Reconciliation | undefined;
  /** Whether the peer may have other notices than this PoP. They are compared at `retryAt`. */
  outOfSync: boolean;
  retryAt: number;
  backoffMs: number;
}

/** A call to a peer that is not answered yet. */
export type PendingNoticeCall =
  | { readonly type: 'push'; readonly peer: PopId; readonly ids: readonly string[] }
  | { readonly type: 'reconcile'; readonly peer: PopId; readonly reconciliation: Reconciliation };

/** The connected peers, and when to reconcile with each. All times are real ms. */
export class NoticePeers {
  readonly #peers = new Map<PopId, Peer>();
  #nextRoundAt = 0;
  /** Number of peers in all rounds so far. */
  #marked = 0;

  get size(): number {
    return this.#peers.size;
  }

  has(pop: PopId): boolean {
    return this.#peers.has(pop);
  }

  ids(): PopId[] {
    return [...this.#peers.keys()];
  }

  /** Adds a peer, with which this PoP then reconciles immediately. Returns false if it was there already. */
  add(pop: PopId, now: number): boolean {
    if (this.#peers.has(pop)) return false;
    this.#peers.set(pop, { reconciliation: undefined, outOfSync: true, retryAt: now, backoffMs: RETRY_MS });
    return true;
  }

  remove(pop: PopId): void {
    this.#peers.delete(pop);
  }

  /** Peers that have the same notices as this PoP, as far as it knows. */
  inSync(): PopId[] {
    return [...this.#peers].flatMap(([pop, peer]) => (peer.outOfSync || peer.reconciliation ? [] : [pop]));
  }

  /** Marks a peer as possibly out of sync. Its notices are compared with ours at `at` or earlier. */
  markOutOfSync(pop: PopId, at: number): void {
    const peer = this.#peers.get(pop);
    if (!peer) return;
    peer.retryAt = peer.outOfSync ? Math.min(peer.retryAt, at) : at;
    peer.outOfSync = true;
  }

  /** Marks a peer whose last reply did not match our notices. Waits a moment, because its state may be changing. */
  markOutOfSyncLater(pop: PopId, now: number): void {
    this.markOutOfSync(pop, now + RETRY_MS);
  }

  /** Marks all peers but `from`, because they may be missing the notices that `from` has just sent. */
  markOthersOutOfSync(from: PopId, now: number): void {
    for (const pop of this.#peers.keys()) if (pop !== from) this.markOutOfSync(pop, now);
  }

  /** Marks the next few peers, in rotation, whenever a round is due. */
  markNextRound(now: number): void {
    if (now < this.#nextRoundAt) return;
    this.#nextRoundAt = now + RECONCILE_EVERY_MS;
    const ids = this.ids();
    const next = ids.length > 0 ? this.#marked % ids.length : 0;
    const round = [...ids.slice(next), ...ids.slice(0, next)].slice(0, PEERS_PER_ROUND);
    this.#marked += round.length;
    for (const pop of round) this.markOutOfSync(pop, now);
  }

  /** Starts the reconciliations that are due. */
  *startDue(
    now: number,
    create: () => Reconciliation,
  ): Iterable<{ pop: PopId; reconciliation: Reconciliation }> {
    let running = 0;
    for (const peer of this.#peers.values()) if (peer.reconciliation) running += 1;
    for (const [pop, peer] of this.#peers) {
      if (running >= MAX_RECONCILIATIONS) return;
      if (!peer.outOfSync || peer.reconciliation || peer.retryAt > now) continue;
      peer.outOfSync = false;
      peer.reconciliation = create();
      running += 1;
      yield { pop, reconciliation: peer.reconciliation };
    }
  }

  /** Records the end of a reconciliation. Returns whether the peer is still connected. */
  ended(pop: PopId, reconciliation: Reconciliation, now: number): boolean {
    const peer = this.#peers.get(pop);
    if (!peer) return false;
    if (peer.reconciliation === reconciliation) peer.reconciliation = undefined;
    if (reconciliation.complete) peer.backoffMs = RETRY_MS;
    else this.markOutOfSyncLater(pop, now);
    return true;
  }

  failed(call: PendingNoticeCall, now: number): void {
    const peer = this.#peers.get(call.peer);
    if (!peer) return;
    if (call.type === 'reconcile' && peer.reconciliation === call.reconciliation)
      peer.reconciliation = undefined;
    this.markOutOfSync(call.peer, now + peer.backoffMs);
    peer.backoffMs = Math.min(2 * peer.backoffMs, RECONCILE_EVERY_MS);
  }
}
