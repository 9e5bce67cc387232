import { BoundedMap } from '../../core/bounded-map.ts';
import type { PopId } from '../../core/ids.ts';
import type { Notice } from './notice.ts';

/** Number of notices for which single acknowledgments are kept. */
const MAX_NOTICES = 1_024;
const MAX_PEERS = 4_096;

/** Records which peers have this PoP's notices, whether or not a caller waits for them. Times are Unix ms. */
export class Receipts {
  readonly #seqById = new BoundedMap<string, number>(MAX_NOTICES);
  readonly #times = new BoundedMap<number, Map<PopId, number>>(MAX_NOTICES);
  /** For each peer, the number up to which it has all notices, or others that replace them. */
  readonly reconciled = new BoundedMap<PopId, number>(MAX_PEERS);
  #lastSeq = 0;

  /** Number of the last notice that has taken effect here. */
  get lastSeq(): number {
    return this.#lastSeq;
  }

  issued({ id, seq }: Notice): void {
    this.#seqById.set(id, seq);
    this.#times.set(seq, new Map());
    this.#lastSeq = Math.max(this.#lastSeq, seq);
  }

  acknowledge(peer: PopId, ids: readonly string[], now: number): void {
    for (const id of ids) {
      const times = this.#times.get(this.#seqById.get(id) ?? -1);
      if (times && !times.has(peer)) times.set(peer, now);
    }
  }

  /** Returns when a peer had acknowledged all these recent notices, if it has. */
  acknowledgedAt(peer: PopId, seqs: readonly number[]): number | undefined {
    const at = Math.max(...seqs.map((seq) => this.#times.get(seq)?.get(peer) ?? Number.POSITIVE_INFINITY));
    return Number.isFinite(at) ? at : undefined;
  }
}
