import type { SiteId } from '../core/ids.ts';
import { type Rate, TokenBucket } from '../core/token-bucket.ts';
import type { PartKind } from '../placement/replication-accounts.ts';

/** Prefetches per site and kind. */
export const PART_RATES: Readonly<Record<PartKind, Rate>> = {
  parts: { perSecond: 50, burst: 200 },
  segments: { perSecond: 50, burst: 200 },
  // One installation needs a document and a tarball for each of a thousand packages.
  dependencies: { perSecond: 50, burst: 2_000 },
};
/** A file counts as one more prefetch for each of these bytes. */
const BYTES_PER_TOKEN: Readonly<Record<PartKind, number>> = {
  parts: 256 * 1024,
  segments: 4 * 1024 * 1024,
  dependencies: 256 * 1024,
};

interface Account {
  readonly site: SiteId;
  readonly kind: PartKind;
}

/** Limits the requests and bytes that prefetching causes, so that a crawler cannot flood an origin. */
export class PartBudgets {
  readonly #buckets = new Map<string, TokenBucket>();

  /** Counts a prefetch. Returns false if the budget is exhausted. */
  take(account: Account, now: number): boolean {
    return this.#bucketOf(account, now).take(now);
  }

  /** Counts the size of a file, which is known only after it has arrived. */
  charge(account: Account, bytes: number, now: number): void {
    this.#bucketOf(account, now).spend(now, Math.floor(bytes / BYTES_PER_TOKEN[account.kind]));
  }

  #bucketOf({ site, kind }: Account, now: number): TokenBucket {
    const id = `${kind} ${site}`;
    return this.#buckets.getOrInsertComputed(id, () => new TokenBucket(PART_RATES[kind], now));
  }
}
