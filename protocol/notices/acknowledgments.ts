import type { PopId } from '../ids.ts';
import type { Notice } from './notice.ts';

/** The PoPs that have acknowledged a notice when its issuer stops waiting. */
export interface Acknowledged {
  readonly issuer: PopId;
  readonly seq: number;
  /** Peers that have the notice on disk, with the real ms from the request to their acknowledgment. */
  readonly acknowledged: ReadonlyMap<PopId, number>;
  /** Known PoPs that have not acknowledged, sorted. */
  readonly missing: readonly PopId[];
  /** Missing PoPs that replied without accepting the notice. */
  readonly refused: ReadonlySet<PopId>;
}

interface Waiter {
  readonly token: number;
  readonly notice: Notice;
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

  /** Waits until all peers have replied for a notice that was requested at `since`, but not longer than `until`. */
  add(token: number, notice: Notice, since: number, until: number): void {
    this.#waiters.push({ token, notice, since, until, acknowledged: new Map(), refused: new Set() });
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
    for (const { notice, acknowledged, since } of this.#waiters)
      if (known.has(notice.id) && !acknowledged.has(peer)) acknowledged.set(peer, Math.max(0, now - since));
  }

  /** Records that a peer has answered a push without accepting these notices. */
  refuse(peer: PopId, ids: readonly string[]): void {
    for (const { notice, refused } of this.#waiters) if (ids.includes(notice.id)) refused.add(peer);
  }

  /** Yields each pair of notice and connected peer for which a reply is outstanding. */
  *outstanding(connected: readonly PopId[]): Iterable<{ peer: PopId; notice: Notice }> {
    for (const waiter of this.#waiters)
      for (const peer of connected) if (isOpen(waiter, peer)) yield { peer, notice: waiter.notice };
  }

  /**
   * Removes and returns the waits that have ended. `reachable`: peers that may still answer. Acknowledgments of a notice
   * do not count while it `isInDoubt`.
   */
  settle(
    reachable: readonly PopId[],
    now: number,
    isInDoubt: (id: string) => boolean,
  ): { token: number; result: Acknowledged }[] {
    const isWaiting = (waiter: Waiter) =>
      now < waiter.until && reachable.some((peer) => isOpen(waiter, peer) || isInDoubt(waiter.notice.id));
    const ended = this.#waiters.filter((waiter) => !isWaiting(waiter));
    if (ended.length > 0) this.#waiters = this.#waiters.filter(isWaiting);
    return ended.map(({ token, notice: { issuer, seq, id }, acknowledged, refused }) => {
      if (isInDoubt(id)) acknowledged.clear();
      const others = new Set([...reachable, ...this.#roster()]);
      others.delete(issuer);
      const missing = [...others].filter((peer) => !acknowledged.has(peer)).sort();
      return { token, result: { issuer, seq, acknowledged, missing, refused } };
    });
  }
}

const isOpen = ({ acknowledged, refused }: Waiter, peer: PopId): boolean =>
  !acknowledged.has(peer) && !refused.has(peer);
