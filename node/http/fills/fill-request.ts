import { isRefusal } from '../../../protocol/core/origin-statuses.ts';
import { sliceOf } from '../../../protocol/core/slices.ts';
import { needsClient } from '../../../protocol/sites/origins.ts';
import type { PeerUse } from '../cache/cluster.ts';
import { isRegistryManifest, namedHashOf } from '../semantics/named-content.ts';
import type { AnonymousRequest, FillDetails, FillRequest, SharedRequest } from './fill.ts';
import { PURPOSES, type Purpose, type PurposeTraits } from './purposes.ts';

/** Returns the parameters of a fill. `details` overrides the defaults. */
export function fillFor(
  purpose: Purpose,
  request: SharedRequest,
  details?: Partial<FillDetails>,
): FillRequest {
  // All properties are named, because adding one to a copy is many times slower than replacing one.
  return {
    purpose,
    resolved: request.resolved,
    path: request.path,
    requester: request.requester,
    lines: request.lines,
    headers: request.headers,
    lane: request.lane,
    credentials: request.credentials,
    isBackground: request.isBackground,
    isForChild: request.isForChild,
    uncollapsed: request.uncollapsed || PURPOSES[purpose].collapsing === 'off',
    stored: undefined,
    staleIfError: false,
    source: request.isForChild && request.isBackground && purpose !== 'renewal' ? 'plan' : 'client',
    skipsPeers: false,
    interim: undefined,
    stripped: request.stripped,
    isDirect: false,
    isSliced: false,
    ...details,
  };
}

/** Returns how a fill uses other PoPs, or `undefined` if it does not. */
export function peerUseOf({ purpose, skipsPeers, isForChild, resolved }: FillRequest): PeerUse | undefined {
  const { peers } = PURPOSES[purpose];
  if (peers === 'never' || skipsPeers || isForChild) return undefined;
  // Prefer peers for a manifest, because a registry counts each GET of one as a pull.
  return peers === 'if-faster' && isRegistryManifest(resolved) && namedHashOf(resolved.key)
    ? 'preferred'
    : peers;
}

/** Whether the origin would refuse a background request. An audit would take that for proof that a replica is wrong. */
export function lacksCredentials({ purpose, resolved, isBackground, isForChild }: FillRequest): boolean {
  // Exempt a file that its URL names by hash, from an index that this PoP or its child could read. It is not personal.
  const isListed = purpose === 'published' || (purpose === 'client' && isForChild);
  return (
    isBackground && needsClient(resolved.effectiveRules.settings) && !(isListed && namedHashOf(resolved.key))
  );
}

/** Whether the requests of other PoPs could share the response to a fill. A preload has chosen who fetches it. */
export function mayUseParent(request: FillRequest): request is FillRequest & AnonymousRequest {
  const { purpose, resolved, replication } = request;
  if (request.lane !== 'anonymous' || lacksCredentials(request)) return false;
  if (purpose === 'holders' || replication?.isLocal || replication?.isPeersOnly) return false;
  // Keep a feed's URL with a query from parents, because the query may identify the subscriber.
  if (purpose === 'published' && resolved.hasQuery) return false;
  // Use no parent for a tag. It is resolved with HEAD, and only its manifest is then requested, by hash.
  if (purpose !== 'refresh' && isRegistryManifest(resolved) && !namedHashOf(resolved.key)) return false;
  return purpose === 'release' ? request.parent !== undefined : purpose !== 'resolution';
}

/** Whether Presage sends a request on its own. An audit does so even if it needs the headers of a client. */
export const isOwnRequest = ({ isBackground, purpose }: FillRequest): boolean =>
  isBackground || purpose === 'audit';

/** Whether a fill is replication that this PoP or its child has decided on. A preload is the operator's decision. */
export const isAhead = ({ source, purpose }: FillRequest): boolean =>
  source !== 'client' && purpose !== 'release' && purpose !== 'index';

/** Returns the only status that a fill may store, if there is one. */
export function requiredStatusOf({
  purpose,
  lane,
  isBackground,
  stored,
  model = stored,
}: FillRequest): number | undefined {
  const { status } = PURPOSES[purpose];
  // Never let these background requests store a refusal. The origin may refuse them and still serve clients.
  if (status === 'same') return model && !isRefusal(model.status) ? model.status : 200;
  // Require 200 here too, because another status may be due to this client's credentials, or to the lack of a client.
  return status === 200 || isBackground || lane === 'authorized' ? 200 : undefined;
}

export function extentOf(request: FillRequest): Exclude<PurposeTraits['extent'], 'same'> {
  const { purpose, resolved, stored, model = stored, isSliced } = request;
  const { extent } = PURPOSES[purpose];
  if (sliceOf(resolved.key)) return 'whole';
  // A sliced file is revalidated through its head.
  if (model?.file || isSliced) return 'head';
  return extent === 'same' ? 'whole' : extent;
}
