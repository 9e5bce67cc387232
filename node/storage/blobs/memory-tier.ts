import type { BlobHash } from '../../../protocol/core/ids.ts';
import type { Random } from '../../../protocol/core/ports/random.ts';
import { EvictableMap } from '../../../protocol/placement/least-utility.ts';

/** One blob may take at most this share of the tier, so that it cannot displace all others. */
const BLOB_SHARE = 1 / 8;
/** Maximum size of a blob in memory, bytes. For larger ones, reading and hashing cost little compared with sending. */
const BLOB_BYTES_MAX = 8 * 1024 * 1024;
/** Blobs compared per eviction. Every read from disk pays for this, and a poor choice costs only another one. */
const SAMPLE = 8;
/** Estimated overhead per blob. */
const ENTRY_BYTES = 256;
/**
 * Factor by which a blob in the page cache must exceed the utility of those that it displaces. It prevents thrashing.
 */
const ADVANTAGE = 3;

/** Blobs that are cached in memory. When the tier is full, it evicts those with the least utility. */
export class MemoryTier {
  readonly #blobs = new EvictableMap<BlobHash, { readonly hash: BlobHash; readonly bytes: Buffer }>();
  readonly #budgetBytes: number;
  readonly #random: Random;
  readonly #utilityOf: (hash: BlobHash) => number;
  #usedBytes = 0;

  constructor(budgetBytes: number, random: Random, utilityOf: (hash: BlobHash) => number = () => 0) {
    this.#budgetBytes = budgetBytes;
    this.#random = random;
    this.#utilityOf = utilityOf;
  }

  get usedBytes(): number {
    return this.#usedBytes;
  }

  accepts(size: number): boolean {
    return size <= Math.min(BLOB_BYTES_MAX, BLOB_SHARE * this.#budgetBytes);
  }

  get(hash: BlobHash): Buffer | undefined {
    return this.#blobs.get(hash)?.bytes;
  }

  /**
   * Caches a blob that was read from disk, unless it would displace a more valuable one. It would soon be evicted itself,
   * and its buffer would then stay until a full garbage collection.
   */
  offer(hash: BlobHash, bytes: Buffer): void {
    this.add(hash, bytes, this.#utilityOf(hash));
  }

  /**
   * Makes room for a blob that could also be sent from the page cache, if its utility suffices. Returns whether it has.
   */
  makesRoomFor({ hash, size }: { readonly hash: BlobHash; readonly size: number }): boolean {
    return !this.get(hash) && this.#makeRoom(size, this.#utilityOf(hash) / ADVANTAGE);
  }

  /** Caches a blob, unless it is too large, or only blobs above `utility` could make room for it. */
  add(hash: BlobHash, bytes: Buffer, utility = Number.POSITIVE_INFINITY): void {
    if (this.get(hash) || !this.#makeRoom(bytes.length, utility)) return;
    this.#blobs.set(hash, { hash, bytes });
    this.#usedBytes += bytes.length + ENTRY_BYTES;
  }

  #makeRoom(size: number, utility: number): boolean {
    if (!this.accepts(size)) return false;
    while (this.#usedBytes + size + ENTRY_BYTES > this.#budgetBytes) {
      const victim = this.#blobs.displacedBy(
        utility,
        this.#random,
        (blob) => this.#utilityOf(blob.hash),
        SAMPLE,
      );
      if (!victim) return false;
      this.delete(victim.hash);
    }
    return true;
  }

  delete(hash: BlobHash): void {
    const blob = this.#blobs.delete(hash);
    if (blob) this.#usedBytes -= blob.bytes.length + ENTRY_BYTES;
  }
}
