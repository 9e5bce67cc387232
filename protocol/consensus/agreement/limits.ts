import { BoundedMap } from '../../core/bounded-map.ts';
import type { PopId } from '../../core/ids.ts';
import { type Rate, TokenBucket } from '../../core/token-bucket.ts';

/*
 * Timers of consensus, real ms. They matter for progress and for the quality of decisions, never for safety.
 */

/** Shortest and longest epoch that consensus follows. */
export const EPOCH_MIN_MS = 1_000;
export const EPOCH_MAX_MS = 60_000;
/** Number of epochs after its last proposal at which a PoP proposes even if no `propose` input has arrived. */
export const FALLBACK_EPOCHS = 1.5;
/** A `propose` input is ignored for this many epochs after the last proposal, which other PoPs may have triggered. */
export const PROPOSE_MIN_EPOCHS = 0.5;
/** Epochs without a decision after which a PoP reports that it is degraded. */
export const DEGRADED_EPOCHS = 3;

/** How long a height waits for late proposals once a quorum of them is decided. */
export const graceMs = (epochMs: number): number => Math.min(2_000, epochMs / 5);
/** How long a round waits for the value that the coin favors. */
export const auxMs = (round: number): number => Math.min(300 * (round + 1), 10_000);
/** Minimum pause between two runs of the voting rules, which cost more than a message in a large roster. */
export const pauseMs = (size: number): number => (size > 64 ? 50 : 0);

/** Largest roster that sends votes almost without batching, which would save little there and delay decisions. */
const SMALL_ROSTER = 8;
/** How long new votes are collected before they are sent together: each message is work for every other PoP. */
export const batchMs = (size: number): number =>
  size <= SMALL_ROSTER ? 25 : Math.min(300, Math.max(100, 5 * size));
/** Time after which a PoP sends all its votes again; doubles with each resend that brought no progress. */
export const RESEND_MS = 2_000;
export const RESEND_MAX_MS = 15_000;
/** Random part of that time, up or down, so that PoPs do not resend simultaneously. */
export const RESEND_JITTER = 0.2;

/** Time after which a body is requested from another PoP. */
export const BODY_RETRY_MS = 2_000;
/** Time after which a refused disk write is repeated. */
export const WRITE_RETRY_MS = 1_000;
/** Minimum interval between two requests for decisions. */
export const SYNC_MS = 300;
/** How long a PoP may still vote at a decided height before it is sent the decision. */
export const LAGGARD_MS = 3_000;
/** Interval at which a PoP outside the roster asks for admission and for decisions. */
export const JOIN_MS = 2_000;
/** Age at which a JOIN expires. */
export const JOIN_FRESH_MS = 5_000;

/** Maximum rate of direct messages from one peer, by what they cost the receiver. */
const RATES = {
  /** The response can have a snapshot. */
  sync: { perSecond: 4, burst: 8 },
  /** A peer may need all bodies of a height. */
  'body-request': { perSecond: 200, burst: 600 },
  body: { perSecond: 200, burst: 600 },
  /** Has many signatures to verify. */
  decision: { perSecond: 4, burst: 8 },
  join: { perSecond: 2, burst: 4 },
} as const satisfies Record<string, Rate>;
type DirectKind = keyof typeof RATES;

/** Number of peers whose rates are tracked. */
const PEERS = 1_024;

/** Token buckets per peer and kind. */
export class RateLimiter {
  readonly #buckets = new BoundedMap<string, TokenBucket>(PEERS * Object.keys(RATES).length);

  /** Whether a peer may send another message of this kind. `now` in ms. */
  take(peer: PopId, kind: DirectKind, now: number): boolean {
    const key = `${kind} ${peer}`;
    const bucket = this.#buckets.get(key) ?? new TokenBucket(RATES[kind], now);
    this.#buckets.set(key, bucket);
    return bucket.take(now);
  }
}
