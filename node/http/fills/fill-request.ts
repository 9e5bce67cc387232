import { isRefusal } from '../../../protocol/core/origin-statuses.ts';
import { sliceOf } from '../../../protocol/core/slices.ts';
import type { PeerUse } from '../cache/cluster.ts';
import type { FillDetails, FillRequest, UpstreamRequest } from './fill.ts';
import { PURPOSES, type Purpose, type PurposeTraits } from './purposes.ts';

/** Returns the parameters of a fill. `details` overrides the defaults. */
export function fillFor(
  purpose: Purpose,
  request: UpstreamRequest,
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
    hasAuthorization: request.hasAuthorization,
    needsForwardAuth: request.needsForwardAuth,
    directives: request.directives,
    isBackground: request.isBackground,
    isRestored: request.isRestored,
    uncollapsed: request.uncollapsed || PURPOSES[purpose].collapsing === 'off',
    stored: undefined,
    staleIfError: false,
    source: 'client',
    skipsPeers: false,
    interim: undefined,
    stripped: undefined,
    isAfterRefusal: false,
    ...details,
  };
}

/** Whether a client's request concerns neither other clients, nor other PoPs, nor a stored response. */
export function isSolitary(request: FillRequest): boolean {
  const { purpose, uncollapsed, skipsPeers, stored, staleIfError, needsForwardAuth, stripped } = request;
  return (
    purpose === 'client' &&
    uncollapsed &&
    skipsPeers &&
    !stored &&
    !staleIfError &&
    !needsForwardAuth &&
    !stripped
  );
}

/** Returns how a fill uses other PoPs, or `undefined` if it does not. */
export function peerUseOf({ purpose, skipsPeers }: FillRequest): PeerUse | undefined {
  const { peers } = PURPOSES[purpose];
  return peers === 'never' || skipsPeers ? undefined : peers;
}

/** Whether Presage sends a request on its own. An audit does so even if it needs the headers of a client. */
export const isOwnRequest = ({ isBackground, purpose }: FillRequest): boolean =>
  isBackground || purpose === 'audit';

/** Returns the only status that a fill may store, if there is one. */
export function requiredStatusOf({
  purpose,
  needsForwardAuth,
  stored,
  model = stored,
}: FillRequest): number | undefined {
  const { status } = PURPOSES[purpose];
  // These are background requests. The origin may refuse them and still serve clients.
  if (status === 'same') return model && !isRefusal(model.status) ? model.status : 200;
  // Any other status may be due to the credentials of this client.
  return status === 200 || needsForwardAuth ? 200 : undefined;
}

export function extentOf(request: FillRequest): Exclude<PurposeTraits['extent'], 'same'> {
  const { purpose, resolved, stored, model = stored, isSliced } = request;
  const { extent } = PURPOSES[purpose];
  if (sliceOf(resolved.key)) return 'whole';
  // A sliced file is revalidated through its head.
  if (model?.file || isSliced) return 'head';
  return extent === 'same' ? 'whole' : extent;
}
