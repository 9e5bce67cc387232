import { CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';
import type { Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { FillRequest } from '../fills/fill.ts';
import { fillFor } from '../fills/fill-request.ts';
import { backgroundRequest } from '../fills/requests.ts';

// A request with cookies goes to the origin as it came if that is faster than a peer, and its response is not stored.
// The next client would have to wait for the origin too (`markers.ts`). But if a peer stores the file, that client could
// have got it from there anyway. So it is copied now.
//
// - The peer must have announced the length that the client got. Its file may be the version for anonymous clients.
// - If the peer fails, the origin is not asked. No client joins the copy, because that would lift this limit.
// - Each copy follows a miss of a client, so the quotas of misses limit them.

const FROM_PEERS = { isPeersOnly: true, pace: () => Promise.resolve() };

/** Returns the fill that copies a small file after a client's request has left its marker, if a peer has that file. */
export function copyAfterMarker(
  { deps, options }: EdgeContext,
  resolved: Resolved,
  length: number,
): FillRequest | undefined {
  const isWanted = options.makesBackgroundRequests && length <= CHUNK_BYTES && !resolved.signed;
  // Copy nothing if a variant is stored. It has not served this client, whose every request would copy it again.
  if (!isWanted || deps.index.has(resolved.key16) || !deps.cluster?.peers.isHeld?.(resolved.key16, length))
    return undefined;
  const outgoing = { ...backgroundRequest(options, resolved.site, resolved, []), uncollapsed: true };
  return fillFor('copy', outgoing, { source: 'plan', replication: FROM_PEERS });
}
