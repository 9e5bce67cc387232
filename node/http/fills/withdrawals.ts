import { sliceOf } from '../../../protocol/core/slices.ts';
import type { EdgeContext } from '../cache/context.ts';
import { hasUnkeyedCookies } from '../semantics/cache-policy.ts';
import { unkeyedNames } from '../semantics/variants.ts';
import type { FillRequest } from './fill.ts';
import { isOwnRequest } from './fill-request.ts';

/** Statuses that tell what has become of a resource. Others concern one request, or the state of the origin. */
const CONCLUSIVE = new Set([200, 204, 301, 302, 303, 307, 308, 401, 403, 404, 410, 451]);

/**
 * Drops an expired response if the origin now sends one that cannot replace it. Otherwise a page that was deleted or made
 * private would still be served while it is revalidated, and would return whenever the origin fails.
 */
export function dropIfWithdrawn(context: EdgeContext, request: FillRequest, status: number): void {
  const { stored, resolved, lines, hasAuthorization, needsForwardAuth, isRestored } = request;
  const { index, demand } = context.deps;
  if (!stored || !CONCLUSIVE.has(status) || stored.fresh(demand.now())) return;
  if (request.directives.has('no-store') || sliceOf(resolved.key)) return;
  // An origin may refuse background requests, and still serve clients.
  if (isOwnRequest(request)) return;
  // The response for a signed-in user proves nothing about the response for other clients.
  if (hasAuthorization || needsForwardAuth || isRestored || hasUnkeyedCookies(request, stored.names)) return;
  if (!stored.isParticular && unkeyedNames(lines, stored).length > 0) return;
  // If the write fails, the replica is still removed from memory.
  index.drop(resolved.key16, stored.replica.variant).catch(() => undefined);
}
