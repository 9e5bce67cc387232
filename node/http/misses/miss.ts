import type { PresageError } from '../../../protocol/core/errors.ts';
import { atMost } from '../../../protocol/core/ports/waiting.ts';
import type { Discarded } from '../../../protocol/replication/parent-messages.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Selected } from '../cache/lookup.ts';
import type { Reply } from '../cache/reply.ts';
import type { Forwarded, Source } from '../cache/source.ts';
import type { Fill } from '../fills/fill.ts';
import type { Lock } from '../fills/lock.ts';
import { during } from '../messages/stopwatch.ts';
import { foundNoWay } from '../origins/failures.ts';

/** Holds the requests that wait for the end of a body. The first fill that has a whole one releases it. */
export type BodyLock = Lock<Fill | 'broken'>;

/** A request that needs a fetch or a revalidation, and what its earlier attempts have shown. */
export interface Miss {
  readonly exchange: Exchange;
  readonly why: Forwarded;
  /** The stored response to revalidate. */
  readonly stale: Selected | undefined;
  /** Joins a lock for a personal request, whose waits at all locks together take one interval at most. */
  personalWait<Result>(lock: Lock<Result>): Promise<Result | undefined>;
  /** Whether the request has already waited for the miss rate of its network. */
  readonly isDelayed?: boolean;
  /** Whether the head of the file is fresh, and only slices are missing. That head is then no reply. */
  readonly lacksSlices?: boolean;
  /** Whether its client has already got a stale response. */
  readonly isBackground?: boolean;
  /** Whether the range reaches past the known end of the file. */
  readonly isPastEnd?: boolean;
  /** Whether other PoPs may have a matching response. */
  readonly askPeers?: boolean;
  /** Whether the request needs its own fetch, because the one that it has waited for had no response for it. */
  readonly uncollapsed?: boolean;
  /** Whether this PoP has found no way to pass it on. Only a fill can go through a parent. */
  readonly isCutOff?: boolean;
  /** The name of the passes for which the request has already waited. */
  readonly waitedFor?: string;
  /** The lock of a slow body that has let this request go. Its own response may release the others. */
  readonly bodyLock?: BodyLock | undefined;
  /** Set once the response to the request without cookies has been discarded. */
  readonly discarded?: Discarded | undefined;
  readonly marker?: Source['marker'];
}

export function missOf(
  { deps: { clock }, options }: EdgeContext,
  exchange: Exchange,
  first: Omit<Miss, 'exchange' | 'personalWait'>,
): Miss {
  let until: number | undefined;
  const personalWait: Miss['personalWait'] = (lock) => {
    until ??= clock.monotonic() + options.collapseTimeoutMs;
    const { signal, stopwatch } = exchange.permit;
    const joined = lock.join({ isCacheable: false, signal });
    return during(stopwatch, 'collapsed', atMost(clock, Math.max(0, until - clock.monotonic()), joined));
  };
  return { exchange, personalWait, ...first };
}

/** Why an attempt has ended without a reply. */
export type Retry =
  /** The fetch says nothing about this request: it was abandoned or purged, or was for another variant or range. */
  | { readonly reason: 'unrelated' }
  /** The fetch has taken too long or failed, or its response is only for its own client. */
  | { readonly reason: 'unshared' }
  /** Like `unshared`, and that response withdraws the expired one. */
  | { readonly reason: 'withdrawn' }
  /** The stored response cannot be revalidated. */
  | { readonly reason: 'outdated' }
  /** The request could not be passed on; see `aroundAfter`. */
  | { readonly reason: 'cut-off' }
  /** Another pass has left a marker, or renewed the response. */
  | { readonly reason: 'waited'; readonly name: string }
  /** The fill has ended with a replica that is stale for this request, or is another variant. */
  | { readonly reason: 'unusable-replica'; readonly stale: Selected | undefined; readonly needsOwn?: boolean }
  | { readonly reason: 'slow-body'; readonly lock: BodyLock | undefined }
  /** The response to a request without cookies was of no use. */
  | ({ readonly reason: 'discarded' } & Pick<Miss, 'discarded' | 'stale' | 'marker'>);

export type Attempted = Reply | Retry;

export const isRetry = (result: object): result is Retry => 'reason' in result;

/** Returns a retry if a request that could not be passed on may reach the origin through a parent. */
export function aroundAfter({ deps }: EdgeContext, miss: Miss, error: PresageError): Retry | undefined {
  const { request, child } = miss.exchange;
  const mayLeave = request.method === 'GET' && request.lane === 'anonymous' && !child && !miss.discarded;
  const isWorthwhile = mayLeave && !miss.isCutOff && foundNoWay(error) && deps.cluster?.hasPeers();
  return isWorthwhile ? { reason: 'cut-off' } : undefined;
}

/** Returns the state for the next attempt. */
export function after(miss: Miss, retry: Retry): Miss {
  switch (retry.reason) {
    case 'unrelated':
      return miss;
    case 'unshared':
      return { ...miss, uncollapsed: true };
    case 'withdrawn':
      return { ...miss, uncollapsed: true, stale: undefined };
    case 'outdated':
      return { ...miss, stale: undefined };
    case 'cut-off':
      return { ...miss, stale: undefined, uncollapsed: true, isCutOff: true };
    case 'waited':
      return { ...miss, waitedFor: retry.name };
    case 'unusable-replica':
      return { ...miss, askPeers: false, stale: retry.stale, ...(retry.needsOwn && { uncollapsed: true }) };
    case 'slow-body':
      // Skip peers too, because a parent would make the request wait for the same slow body.
      return { ...miss, uncollapsed: true, askPeers: false, bodyLock: retry.lock };
    case 'discarded':
      return { ...miss, discarded: retry.discarded, stale: retry.stale, marker: retry.marker };
  }
}
