import type { PopId } from '../core/ids.ts';
import { addCount } from '../core/maps.ts';
import { CHUNK_BYTES } from '../core/ports/blobs.ts';
import { type FetchSource, isNear } from '../placement/miss-cost.ts';
import { INLINE_BYTES } from './messages.ts';

/** Time for which large bodies may occupy the connection to a peer, ms. Purges and votes wait behind them. */
export const OCCUPIED_MS = 150;

/** Decides which large bodies come with their offer. The others take a second request, at the transfer port. */
export class InlineBodies {
  readonly #pending = new Map<PopId, number>();

  /** Returns the bytes of the large bodies that are expected from a peer. */
  pending(pop: PopId): number {
    return this.#pending.get(pop) ?? 0;
  }

  /**
   * Returns `ReplicaRequest.inlineBytes` for a body of this size; pass it to `release` after the call. A near PoP gets
   * none, because a second request costs less than the work of the main threads.
   */
  reserve(pop: PopId, source: FetchSource, size: number): number | undefined {
    if (isNear(source)) return undefined;
    const pending = this.pending(pop) + size;
    if (size <= INLINE_BYTES || size > CHUNK_BYTES || pending * source.byteMs > OCCUPIED_MS)
      return INLINE_BYTES;
    this.#pending.set(pop, pending);
    return size;
  }

  release(pop: PopId, inlineBytes: number): void {
    if (inlineBytes > INLINE_BYTES) addCount(this.#pending, pop, -inlineBytes);
  }
}
