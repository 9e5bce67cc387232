import type { ErrorCode } from '../../../protocol/core/errors.ts';
import type { Action } from '../../../protocol/sites/actions.ts';
import type { StoredResponse } from './stored-response.ts';

/**
 * How a request was served.
 * - `hit`: fresh from the store
 * - `stale`: stale from the store, during revalidation or because the origin failed
 * - `revalidated`: from the store, after a 304 from the origin
 * - `peer`: from another PoP
 * - `miss`: from the origin
 * - `pass`: proxied from the origin, without storing a replica
 * - `none`: the PoP refused the request, failed, or sent the fixed response of a rule
 */
export const CACHE_RESULTS = ['hit', 'miss', 'stale', 'revalidated', 'peer', 'pass', 'none'] as const;
export type CacheResult = (typeof CACHE_RESULTS)[number];
export type HitKind = Exclude<CacheResult, 'none'>;

/** Whether the body came from the store of this PoP. */
export const isFromStore = (kind: CacheResult): boolean =>
  kind === 'hit' || kind === 'stale' || kind === 'revalidated';

/** The reason why the store could not answer a request (RFC 9211 §2.2). */
export type Forwarded = 'uri-miss' | 'vary-miss' | 'stale' | 'request' | 'partial' | 'method' | 'bypass';

/** Tells where a reply comes from. Cache-Status, the access log, the metrics and the demand are all written from it. */
export interface Source {
  readonly kind: CacheResult;
  /** Absent for hits, and for the PoP's own responses. */
  readonly why?: Forwarded;
  /** The status that the origin sent. */
  readonly originStatus?: number | undefined;
  readonly detail?: string | undefined;
  /** Whether the response has arrived for this request, and goes to the store. */
  readonly isStored?: boolean;
  /** Whether the response is passed on only because it has come from a parent. From the origin, it would be stored. */
  readonly isStorable?: boolean;
  /** Whether the request shared the fetch of another one. Absent if it had no part in a fill. */
  readonly isCollapsed?: boolean;
  /** Whether it has arrived for a personal request of this client, or of the same person. */
  readonly isForOnePerson?: boolean;
  /** Whether other clients can reuse the response. */
  readonly isReusable?: boolean;
  readonly stored?: StoredResponse | undefined;
  /** Set if a rule has kept the request from the cache. */
  readonly action?: Action | undefined;
  /** The rule that gives its lifetime to a response that is still arriving. */
  readonly rule?: string | undefined;
  /** Set if a response to this request without its cookies was compared with the marker of the URL. */
  readonly marker?: 'matched' | 'differed' | undefined;
  /** Set if the reply redirects to another PoP, because the link is full. */
  readonly isOverflow?: true;
  /** Set if the reply is an error of this PoP. */
  readonly error?: ErrorCode;
  /** Set once the body has failed after its first byte. */
  readonly brokenBy?: ErrorCode;
}

export const hitOn = (stored: StoredResponse): Source => ({
  kind: 'hit',
  stored,
  isReusable: stored.isReusable,
});

/** Returns this PoP's member of Cache-Status (RFC 9211). `age` is in seconds. */
export function cacheStatusOf(pop: string, source: Source, age = 0): string {
  const { kind, why, originStatus, isStored, isCollapsed, stored, action } = source;
  const detail = source.detail ?? action?.rule.name ?? source.rule ?? stored?.rule;
  let status = why ? `${pop}; fwd=${why}` : kind === 'none' ? pop : `${pop}; hit`;
  if (isCollapsed && !stored) status += '; collapsed';
  if (originStatus !== undefined) status += `; fwd-status=${originStatus}`;
  if (detail !== undefined) status += `; detail=${detail}`;
  if (isStored) status += '; stored';
  if (isCollapsed && stored) status += '; collapsed';
  return stored ? `${status}; ttl=${Math.floor(stored.lifetimeMs / 1000) - age}` : status;
}
