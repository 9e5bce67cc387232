import { sliceOf } from '../../../protocol/core/slices.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import { hasUnkeyedCookies } from '../semantics/cache-policy.ts';
import { unkeyedNames } from '../semantics/variants.ts';
import type { FillRequest } from './fill.ts';
import { isOwnRequest } from './fill-request.ts';

/** Statuses that tell what has become of a resource. Others concern one request, or the state of the origin. */
const CONCLUSIVE = new Set([200, 204, 301, 302, 303, 307, 308, 401, 403, 404, 410, 451]);
const MISSING = new Set([404, 410]);

/**
 * Drops an expired response if the origin now sends one that cannot replace it. Otherwise a page that was deleted or made
 * private would still be served while it is revalidated, and would return whenever the origin fails.
 */
export function dropIfWithdrawn(context: EdgeContext, request: FillRequest, status: number): void {
  const { stored, resolved, purpose } = request;
  const { index, demand } = context.deps;
  if (!stored || !CONCLUSIVE.has(status) || stored.fresh(demand.now())) return;
  // An origin may refuse background requests, and still serve clients.
  if (isOwnRequest(request) || sliceOf(resolved.key)) return;
  // Whoever has just got the stale response would get it again and again.
  const isMissingForReader = purpose === 'revalidation' && MISSING.has(status);
  if (!isMissingForReader && isPersonal(request, stored)) return;
  void index.drop(resolved.key16, stored.replica.variant);
}

/** The response for a signed-in user proves nothing about the response for other clients. */
function isPersonal(request: FillRequest, stored: StoredResponse): boolean {
  const { lines, directives, hasAuthorization, needsForwardAuth, isRestored } = request;
  if (hasAuthorization || needsForwardAuth || isRestored || directives.has('no-store')) return true;
  return (
    hasUnkeyedCookies(request, stored.names) ||
    (!stored.isParticular && unkeyedNames(lines, stored).length > 0)
  );
}
