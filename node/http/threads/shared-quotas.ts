import { randomInt } from 'node:crypto';
import { hash32 } from '../../../protocol/core/math/rendezvous.ts';
import type { Rate } from '../../../protocol/core/token-bucket.ts';
import type { Bucket, SharedQuotas } from '../admission/quotas.ts';
import { type BucketTable, bucketTable } from '../admission/rule-buckets.ts';
import { type ConnectionTable, connectionTable, countsOf } from './connection-counts.ts';

/** Networks share buckets by their hash. */
const BUCKETS = 1 << 18;

/** The use of quotas and origin connections in shared memory. The last row of each table is that of the main thread. */
export interface QuotaTables {
  /** Requests in flight, by client network. */
  readonly requests: ConnectionTable;
  /** Requests to origins, by server. */
  readonly fetches: ConnectionTable;
  /** Fills in progress, by resource. */
  readonly fills: ConnectionTable;
  /** For each bucket, the time at which it will be full, ms of the system's monotonic clock. */
  readonly fullAt: Float64Array;
  readonly ofRules: BucketTable;
  /** See `FetchQueue.length`. */
  readonly queued: Int32Array;
}

export const quotaTables = (threads: number): QuotaTables => ({
  requests: connectionTable(threads + 1),
  fetches: connectionTable(threads + 1),
  fills: connectionTable(threads + 1),
  fullAt: new Float64Array(new SharedArrayBuffer(BUCKETS * Float64Array.BYTES_PER_ELEMENT)),
  ofRules: bucketTable(randomInt(2 ** 32), threads + 1),
  queued: new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT)),
});

/** Returns how far the system's monotonic clock is ahead of that of a thread, which shows `now`, ms. */
export const clockOffsetMs = (now: number): number => Number(process.hrtime.bigint()) / 1e6 - now;

/** Returns the tables as one thread uses them. `now` is the time of its own monotonic clock, ms. */
export function sharedQuotas(
  { requests, fullAt, ofRules, queued }: QuotaTables,
  thread: number,
  now: number,
): SharedQuotas {
  const offsetMs = clockOffsetMs(now);
  return {
    requests: countsOf(requests, thread),
    ofRules: { table: ofRules, thread, offsetMs },
    queued,
    bucketOf: (name, rate) => {
      const at = hash32(name, requests.seed) % BUCKETS;
      return new SharedBucket(fullAt, at, rate, offsetMs);
    },
  };
}

/** A token bucket whose state is one number. If two threads spend in the same instant, one of the two may go uncounted. */
class SharedBucket implements Bucket {
  readonly #fullAt: Float64Array;
  readonly #at: number;
  readonly #burst: number;
  readonly #msPerToken: number;
  readonly #offsetMs: number;

  constructor(fullAt: Float64Array, at: number, { burst, perSecond }: Rate, offsetMs: number) {
    this.#fullAt = fullAt;
    this.#at = at;
    this.#burst = burst;
    this.#msPerToken = 1_000 / perSecond;
    this.#offsetMs = offsetMs;
  }

  used(now: number): number {
    return Math.max(0, this.#fullAt[this.#at]! - now - this.#offsetMs) / this.#msPerToken;
  }

  available(now: number): number {
    return this.#burst - this.used(now);
  }

  take(now: number, tokens = 1): boolean {
    if (this.available(now) < tokens) return false;
    this.spend(now, tokens);
    return true;
  }

  spend(now: number, tokens: number): void {
    this.#fullAt[this.#at] =
      Math.max(this.#fullAt[this.#at]!, now + this.#offsetMs) + tokens * this.#msPerToken;
  }

  delayMs(now: number, tokens = 0): number {
    return (tokens - this.available(now)) * this.#msPerToken;
  }
}
