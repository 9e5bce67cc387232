import type { PopId } from '../../core/ids.ts';
import type { Notice } from './notice.ts';

/** The PoPs that have acknowledged a notice when its issuer stops waiting. */
export interface Acknowledged {
  readonly issuer: PopId;
  /** Number of the last notice of the request. */
  readonly seq: number;
  /** Peers that have all its notices on disk, with the real ms from the request to their acknowledgment. */
  readonly acknowledged: ReadonlyMap<PopId, number>;
  /** Known PoPs that have not acknowledged, sorted. */
  readonly missing: readonly PopId[];
  /** Missing PoPs that replied without accepting a notice. */
  readonly refused: ReadonlySet<PopId>;
}

interface Waiter {
  readonly token: number;
  /** The first notice of the request, which identifies it. */
  readonly notice: Notice;
  readonly batch: readonly Notice[];
  /** The ids that each peer has not acknowledged, once it has replied. */
  readonly open: Map<PopId, readonly string[]>;
  readonly since: number;
  readonly until: number;
  readonly acknowledged: Map<PopId, number>;
  readonly refused: Set<PopId>;
}

/** Collects the acknowledgments of this PoP's notices for callers that wait for them. All times are real ms. */
export class Acknowledgments {
  readonly #roster: () => readonly PopId[];
  #waiters: Waiter[] = [];

  /** `roster` returns the PoPs that the cluster knows, connected or not. */
  constructor(roster: () => readonly PopId[]) {
    this.#roster = roster;
  }

  get size(): number {
    return this.#waiters.length;
  }

  /** Number of requests of one kind that wait. */
  countOf(kind: string): number {
    return this.#waiters.filter(({ notice }) => notice.kind === kind).length;
  }

  /** Waits until all peers have replied for notices that were requested at `since`, but not longer than `until`. */
  add(token: number, batch: readonly Notice[], since: number, until: number): void {
    const [notice] = batch;
    const replies = { open: new Map(), acknowledged: new Map(), refused: new Set<PopId>() };
    if (notice) this.#waiters.push({ token, notice, batch, since, until, ...replies });
  }

  has(id: string): boolean {
    return this.#waiters.some(({ notice }) => notice.id === id);
  }

  /** Ends the wait for a notice without a result, and returns it. */
  take(id: string): Pick<Waiter, 'token' | 'until'> | undefined {
    const waiter = this.#waiters.find(({ notice }) => notice.id === id);
    this.#waiters = this.#waiters.filter((one) => one !== waiter);
    return waiter;
  }

  acknowledge(peer: PopId, ids: readonly string[], now: number): void {
    if (ids.length === 0 || this.#waiters.length === 0) return;
    const known = new Set(ids);
    for (const { batch, open, acknowledged, since } of this.#waiters) {
      if (acknowledged.has(peer)) continue;
      const left = (open.get(peer) ?? batch.map(({ id }) => id)).filter((id) => !known.has(id));
      open.set(peer, left);
      if (left.length === 0) acknowledged.set(peer, Math.max(0, now - since));
    }
  }

  /** Records that a peer has answered a push without accepting these notices. */
  refuse(peer: PopId, ids: readonly string[]): void {
    const known = new Set(ids);
    for (const { batch, refused } of this.#waiters)
      if (batch.some(({ id }) => known.has(id))) refused.add(peer);
  }

  /** Yields each pair of request and connected peer for which a reply is outstanding. */
  *outstanding(connected: readonly PopId[]): Iterable<{ peer: PopId; notices: readonly Notice[] }> {
    for (const waiter of this.#waiters)
      for (const peer of connected) if (isOpen(waiter, peer)) yield { peer, notices: waiter.batch };
  }

  /**
   * Removes and returns the waits that have ended. `reachable`: peers that may still answer. Acknowledgments of a notice
   * do not count while it `isUnverified`.
   */
  settle(
    reachable: readonly PopId[],
    now: number,
    isUnverified: (id: string) => boolean,
  ): { token: number; result: Acknowledged }[] {
    const isWaiting = (waiter: Waiter) =>
      now < waiter.until && reachable.some((peer) => isOpen(waiter, peer) || isUnverified(waiter.notice.id));
    const ended = this.#waiters.filter((waiter) => !isWaiting(waiter));
    if (ended.length > 0) this.#waiters = this.#waiters.filter(isWaiting);
    return ended.map(({ token, batch, notice: { issuer, seq, id }, acknowledged, refused }) => {
      if (isUnverified(id)) acknowledged.clear();
      const others = new Set([...reachable, ...this.#roster()]);
      others.delete(issuer);
      const missing = [...others].filter((peer) => !acknowledged.has(peer)).sort();
      return { token, result: { issuer, seq: batch.at(-1)?.seq ?? seq, acknowledged, missing, refused } };
    });
  }
}

const isOpen = ({ acknowledged, refused }: Waiter, peer: PopId): boolean =>
  !acknowledged.has(peer) && !refused.has(peer);
