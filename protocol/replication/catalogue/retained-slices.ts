import type { Key16, ResourceKey } from '../../core/ids.ts';
import type { Replica } from '../../core/replica.ts';
import { coversFence } from '../../core/replica.ts';
import { fileKeyOf, sliceOf } from '../../core/slices.ts';
import type { PurgeSet } from '../../purge/invalidation/purge-set.ts';

// A hard purge deletes the slices of a file, and would cut the downloads that still need them. So each download retains its
// file. A slice that is purged meanwhile is `gone` for all new requests and peers, but stays on disk until that download ends.

interface Download {
  /** Position of the last purge before it began. */
  readonly ordinal: number;
  readonly spared: Set<Key16>;
}

/** The downloads in progress, by the key of their file. */
export class RetainedSlices {
  readonly #purges: Pick<PurgeSet, 'ordinal' | 'fenceAt' | 'handle'>;
  readonly #downloads = new Map<ResourceKey, Set<Download>>();

  constructor(purges: PurgeSet) {
    this.#purges = purges;
  }

  /** Returns the function that ends the download. That returns the slices to which purges must be applied again. */
  retain(file: ResourceKey): () => Iterable<Key16> {
    const download = { ordinal: this.#purges.ordinal, spared: new Set<Key16>() };
    const downloads = this.#downloads.get(file) ?? new Set();
    this.#downloads.set(file, downloads.add(download));
    return () => {
      if (downloads.delete(download) && downloads.size === 0) this.#downloads.delete(file);
      return download.spared;
    };
  }

  /** Whether a purged replica is a slice that was still valid when a download of its file began. */
  spares(replica: Replica): boolean {
    if (this.#downloads.size === 0 || !sliceOf(replica.key)) return false;
    // The oldest download has missed the most purges.
    const [oldest] = this.#downloads.get(fileKeyOf(replica.key)) ?? [];
    if (!oldest) return false;
    const handle = this.#purges.handle(replica);
    const wasValid = coversFence(replica.fence, this.#purges.fenceAt(oldest.ordinal, handle));
    if (wasValid) oldest.spared.add(replica.key16);
    return wasValid;
  }
}
