import { type Rate, TokenBucket } from '../core/token-bucket.ts';

/** Minimum size of the bucket, bytes, so that it holds a chunk. */
const BURST_MIN_BYTES = 1 << 20;
/** Bytes that take about as much processor time as one more fetch. */
const FILE_BYTES = 128 * 1024;

/**
 * Limits the bandwidth of replication to the share of the link that clients leave unused. At least a tenth always
 * remains, so that replication cannot starve. Times are real ms.
 */
export class Bandwidth {
  readonly #bytesPerSecond: number;
  readonly #burstBytes: number;
  readonly #bucket: TokenBucket;
  /** Share of the link that clients use, 0 … 1. */
  #clientShare = 0;
  #budget = Number.POSITIVE_INFINITY;

  constructor(options: { bytesPerSecond: number; burstBytes?: number }, nowMs: number) {
    this.#bytesPerSecond = Math.max(1, options.bytesPerSecond);
    // The bucket holds one second of traffic.
    this.#burstBytes = options.burstBytes ?? Math.max(this.#bytesPerSecond, BURST_MIN_BYTES);
    this.#bucket = new TokenBucket(this.#rate(), nowMs);
  }

  /** Sets the share of the link that clients currently use, 0 … 1. */
  yieldTo(clientShare: number, nowMs: number): void {
    this.#clientShare = Math.min(1, Math.max(0, clientShare));
    this.#bucket.setRate(this.#rate(), nowMs);
  }

  /** What a fetch takes beside its bytes. A tenth of the bandwidth would otherwise allow more small files than a busy PoP can fetch. */
  get fileBytes(): number {
    return Math.floor(FILE_BYTES * this.#clientShare);
  }

  /** Sets a further limit, bytes per second, which applies however idle the link is. */
  limitTo(budget: number, nowMs: number): void {
    this.#budget = Math.max(1, budget);
    this.#bucket.setRate(this.#rate(), nowMs);
  }

  /** Takes `bytes` and returns 0, or returns the ms to wait before trying again. */
  take(bytes: number, nowMs: number): number {
    // A request above the burst size is granted when the bucket is full, and leaves it in debt.
    const needed = Math.min(bytes, this.#rate().burst);
    const missing = needed - this.#bucket.available(nowMs);
    if (missing > 0) return Math.max(1, Math.ceil((missing * 1000) / this.#rate().perSecond));
    this.#bucket.spend(nowMs, bytes);
    return 0;
  }

  #rate(): Rate {
    const perSecond = this.#bytesPerSecond * Math.max(0.1, 1 - this.#clientShare);
    return {
      perSecond: Math.min(perSecond, this.#budget),
      burst: Math.min(this.#burstBytes, Math.max(this.#budget, BURST_MIN_BYTES)),
    };
  }
}
