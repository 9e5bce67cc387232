import type { CopyOptions } from '../../../actors/supervision/parts.ts';
import { STORED_HEAD_BYTES } from '../../../protocol/slices.ts';
import type { Requester } from '../admission/quotas.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import { OWN_NETWORK } from '../origins/origin.ts';
import { type Fields, firstOf } from '../semantics/fields.ts';
import { namedHashOf } from '../semantics/named-content.ts';
import { ifRangeMatches } from '../semantics/validators.ts';
import type { FillRequest } from './fill.ts';

// The reasons to fetch into the store. Each function takes a `clientRequest` or a `madeUpRequest`, and names what differs.

type Stored = StoredResponse | undefined;

/** A sliced file is revalidated through its head. */
const revalidating = (stored: Stored) => (stored?.file ? ({ stored, extent: 'head' } as const) : { stored });

/** A client waits for a response that is missing or stale. */
export function forClient(
  asked: FillRequest,
  stale: Stored,
  how: Pick<FillRequest, 'staleIfError' | 'askPeers' | 'uncollapsed' | 'interim'>,
): FillRequest {
  const { staleIfError, askPeers, interim } = how;
  const uncollapsed = asked.uncollapsed || how.uncollapsed;
  return { ...asked, staleIfError, askPeers, interim, uncollapsed, ...revalidating(stale) };
}

/** A client waits for a range of an unknown file. One byte must not cost a file, and any error may be due to the range. */
export function forFirstRange(asked: FillRequest, ownRange: Fields): FillRequest {
  return { ...asked, extent: 'head', requiredStatus: 200, ownRange };
}

/** A player opens a shareable file. With the client's own range, the origin would fill all buffers for it. */
export function forPlayback(asked: FillRequest): FillRequest {
  return { ...asked, extent: 'head', requiredStatus: 200 };
}

/** A client waits for a range past the known end of a file. Last-Modified misses a change within its second. */
export function forGrowth(asked: FillRequest, ownRange: Fields, hasConditions: boolean): FillRequest {
  const { headers = [] } = asked.stored ?? {};
  const validator = firstOf(headers, 'etag') ?? firstOf(headers, 'last-modified') ?? '';
  const isProof = validator.endsWith('"') || ifRangeMatches(validator, headers, asked.stored?.bornAt ?? 0);
  const stored = isProof && !hasConditions ? asked.stored : undefined;
  return { ...forFirstRange(asked, ownRange), stored, supersedes: true };
}

/** A client has got a stale response. Without the client's signal, the fill outlives its request. */
export function forRevalidation(
  asked: FillRequest,
  stale: StoredResponse,
  staleIfError: boolean,
): FillRequest {
  return { ...asked, ...revalidating(stale), staleIfError, requester: { network: asked.requester.network } };
}

/** The response to a POST is already arriving, and says that it also answers GET. */
export function forPosted(asked: FillRequest): FillRequest {
  return { ...asked, extent: 'whole', uncollapsed: true, requester: { network: asked.requester.network } };
}

/** A reader needs a slice of the file that `asked` names. */
export function forSlice(
  asked: FillRequest,
  coding: string,
  how: Pick<FillRequest, 'resolved' | 'stored' | 'askPeers' | 'uncollapsed' | 'isArriving'>,
): FillRequest {
  const headers = [
    ...asked.headers.filter(([name]) => name !== 'accept-encoding'),
    ['accept-encoding', coding] as const,
  ];
  return { ...asked, ...how, headers, lines: () => [], extent: 'whole', staleIfError: false };
}

/** Clients will probably ask. A copy may be too early or lack one of their headers, so its error must not reach them. */
export function forCopy(asked: FillRequest, held: Stored, options: CopyOptions): FillRequest {
  const { source, pace, bytes, responded, isImminent = false } = options;
  // Demand for a sliced file has the size of its head. Any other file of that size costs one more request.
  const extent = bytes === STORED_HEAD_BYTES && ({ extent: 'head' } as const);
  return {
    ...asked,
    ...revalidating(held),
    ...extent,
    source,
    pace,
    responded,
    isImminent,
    // This PoP could read the index, and the hash proves that it gets what any client would.
    mayBePublic: options.isPublished === true && namedHashOf(asked.resolved.key) !== undefined,
    askPeers: true,
    requiredStatus: 200,
  };
}

/** Another PoP has left a slice to this one. */
export function forPeer(asked: FillRequest, peer: Requester): FillRequest {
  return { ...asked, requester: peer, isBulk: true };
}

/** A response is about to expire. An error or a redirect must not replace it while it is fresh. */
export function forRefresh(asked: FillRequest, stored: Stored, how: Partial<FillRequest>): FillRequest {
  return { ...asked, ...revalidating(stored), ...how, requiredStatus: stored?.status ?? 200 };
}

/** A replica from a peer is compared with the origin. */
export function forAudit(asked: FillRequest, suspect: StoredResponse): FillRequest {
  const { source } = suspect.replica;
  return {
    ...aloneFor(asked, suspect, OWN_NETWORK),
    stored: suspect,
    source,
    isAudit: true,
    staleIfError: true,
  };
}

/** A request with unknown headers got `model`. One without them may get the same body, which other PoPs can then have. */
export function forCommonVariant(
  asked: FillRequest,
  model: StoredResponse,
  network: string,
  clearance: string | undefined,
): FillRequest {
  return { ...aloneFor(asked, model, network), requiredBody: model.bodyId, clearance };
}

/** Returns a fill that nobody joins, for a response of the same form as `model`. */
function aloneFor(asked: FillRequest, { status, file }: StoredResponse, network: string): FillRequest {
  return {
    ...asked,
    requester: { network },
    uncollapsed: true,
    requiredStatus: status,
    extent: file ? 'head' : 'whole',
  };
}
