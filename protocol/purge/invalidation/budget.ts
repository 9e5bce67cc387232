import { BoundedMap } from '../../core/bounded-map.ts';
import { PresageError } from '../../core/errors.ts';
import { type Rate, TokenBucket } from '../../core/token-bucket.ts';
import { isSiteWide, type PurgeTarget } from './purge.ts';

/**
 * Purges that one PoP may issue. Targets are hashed, so their width is unknown. But keeping a cache empty takes the same
 * few wide targets again and again, so repetitions have lower limits.
 */
export const PURGE_RATES = {
  /** The burst exceeds the purges that an issuer keeps, so that a PoP can catch up without waiting. */
  all: { perSecond: 200, burst: 50_000 },
  repeatedTags: { perSecond: 10, burst: 20_000 },
  repeatedPrefixes: { perSecond: 1, burst: 1_000 },
  samePrefix: { perSecond: 1, burst: 10 },
} as const satisfies Readonly<Record<string, Rate>>;

/** Time within which another purge of a target counts as a repetition, ms. */
const REPEAT_MS = 60_000;
/** Number of recent targets that are remembered. */
const TARGETS_MAX = 1_024;

/** The purge budget of one issuer. Times are Unix ms of this PoP. */
export class PurgeBudget {
  readonly #burstFactor: number;
  readonly #all: TokenBucket;
  readonly #repeatedTags: TokenBucket;
  readonly #repeatedPrefixes: TokenBucket;
  readonly #recent = new BoundedMap<string, { readonly at: number; readonly bucket?: TokenBucket }>(
    TARGETS_MAX,
  );
  /** When a purge was last refused. */
  exceededAt = Number.NEGATIVE_INFINITY;

  constructor(burstFactor: number, now: number) {
    this.#burstFactor = burstFactor;
    this.#all = this.#bucket(PURGE_RATES.all, now);
    this.#repeatedTags = this.#bucket(PURGE_RATES.repeatedTags, now);
    this.#repeatedPrefixes = this.#bucket(PURGE_RATES.repeatedPrefixes, now);
  }

  /** Counts a purge. Throws `PURGE_LIMITED`, and counts nothing, if it exceeds the budget. */
  spend(target: PurgeTarget, now: number): void {
    if (this.take(target, now)) return;
    this.exceededAt = now;
    throw new PresageError('PURGE_LIMITED');
  }

  /** Counts a purge if the budget has room for it and for `spare` more. Returns whether it did. */
  take(target: PurgeTarget, now: number, spare = 0): boolean {
    const { kind, scope } = target;
    const last = this.#recent.get(scope);
    const bucket = kind === 'prefix' && (last?.bucket ?? this.#bucket(PURGE_RATES.samePrefix, now));
    const buckets = bucket ? [this.#all, bucket] : [this.#all];
    if (isSiteWide(target) || (last && now - last.at < REPEAT_MS))
      buckets.push(kind === 'prefix' ? this.#repeatedPrefixes : this.#repeatedTags);
    if (buckets.some((one) => one.available(now) < 1 + spare)) return false;
    for (const one of buckets) one.take(now);
    if (kind !== 'url') this.#recent.set(scope, { at: now, ...(bucket && { bucket }) });
    return true;
  }

  /** Number of purges that count against the burst. */
  used(now: number): number {
    return this.#all.used(now);
  }

  #bucket({ perSecond, burst }: Rate, now: number): TokenBucket {
    return new TokenBucket({ perSecond, burst: burst * this.#burstFactor }, now);
  }
}
