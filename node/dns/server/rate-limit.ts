import { isLocalhost } from '../../platform/address.ts';

/** Clients whose hashes collide share a bucket. The secret seed keeps attackers from arranging collisions. */
const BUCKETS = 1 << 16;
/** Clients are grouped by /24 or /56, typically one network or household (as in RFC 7871 §11.1). */
const V4_BYTES = 3;
const V6_BYTES = 7;

export interface RateLimitOptions {
  /** NOERROR responses per second and client prefix; 0 for no limit. */
  readonly answersPerSecond: number;
  /** Error responses, including NXDOMAIN, per second and client prefix; 0 for no limit. */
  readonly errorsPerSecond: number;
  /**
   * Send every n-th rate-limited response truncated, so that real clients retry over TCP (`slip` in BIND); 0 drops them
   * all.
   */
  readonly slip: number;
}

export type RateVerdict = 'send' | 'truncate' | 'drop';

/**
 * Response rate limiting for UDP queries without a valid cookie, whose source may be spoofed. Each client prefix has
 * one token bucket for errors and one for other responses, with a burst of one second. Uses fixed memory.
 */
export class RateLimit {
  readonly #options: RateLimitOptions;
  readonly #seed: number;
  readonly #tokens = new Float32Array(BUCKETS);
  readonly #filledAtMs = new Float64Array(BUCKETS);
  #refused = 0;
  #highestUse = 0;

  /** `seed` is 32 random bits. */
  constructor(options: RateLimitOptions, seed: number) {
    this.#options = options;
    this.#seed = seed;
  }

  /** Returns the most tokens that a bucket has lacked since the last call. */
  takeHighestUse(): number {
    const use = this.#highestUse;
    this.#highestUse = 0;
    return use;
  }

  /** Counts a response to `client` and decides whether to send it. This machine is never limited. */
  check(client: Uint8Array, error: boolean, nowMs: number): RateVerdict {
    const rate = error ? this.#options.errorsPerSecond : this.#options.answersPerSecond;
    if (rate === 0 || isLocalhost(client)) return 'send';
    let h = this.#seed ^ (error ? 0x9e3779b9 : 0);
    const count = client.length === 4 ? V4_BYTES : V6_BYTES;
    for (let i = 0; i < count; i += 1) h = Math.imul(h ^ client[i]!, 0x01000193);
    h = Math.imul(h ^ (h >>> 15), 0x2c1b3c6d);
    const at = (h ^ (h >>> 13)) & (BUCKETS - 1);
    const filled = this.#filledAtMs[at]!;
    const tokens =
      filled === 0 ? rate : Math.min(rate, this.#tokens[at]! + (Math.max(0, nowMs - filled) * rate) / 1000);
    this.#filledAtMs[at] = nowMs;
    if (tokens >= 1) {
      this.#tokens[at] = tokens - 1;
      this.#highestUse = Math.max(this.#highestUse, rate - tokens + 1);
      return 'send';
    }
    this.#tokens[at] = tokens;
    this.#refused += 1;
    return this.#options.slip > 0 && this.#refused % this.#options.slip === 0 ? 'truncate' : 'drop';
  }
}
