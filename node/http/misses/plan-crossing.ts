import type { EdgeRequest, ResolvedRequest } from '../admission/request.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import { stripsCookies } from '../fills/stripped-responses.ts';
import { isUnlocked, type UrlRecord } from '../fills/url-records.ts';
import { hasUnkeyedCookies, isWithheld } from '../semantics/cache-policy.ts';
import { hasPersonalCookies, sharingStatusOf, unknownPartOf } from '../semantics/variants.ts';
import type { Finding } from './markers.ts';

/**
 * The form in which a miss goes to the origin.
 * - `unchanged`: as it came. `alone` also waits for no other pass, because it could not use a marker.
 * - `reduced`: without what the rules remove from its key.
 * - `stripped`: also without its cookies, by the operator's word.
 * - `compared`: likewise, and the response must match the marker. `unproven` is the same before any has matched.
 */
export type MissForm = 'unchanged' | 'alone' | 'reduced' | 'stripped' | 'compared' | 'unproven';

/** The stored response that a request selects. */
export type Selection = Pick<StoredResponse, 'names' | 'status' | 'headers'> | undefined;

/** Decides the form of a miss. If that depends on the marker, which is on disk, returns the rest of the decision. */
export function planCrossing(
  requested: ResolvedRequest,
  stored: Selection,
  record: UrlRecord,
): MissForm | ((finding: Finding) => MissForm) {
  const { request, resolved } = requested;
  if (request.hasAuthorization || request.isRestored || request.directives.has('no-store'))
    return 'unchanged';
  if (request.lane === 'authorized') return 'reduced';
  const losesCookies = resolved.effectiveRules.settings.key?.cookies
    ? request.mustRestore && request.removedCookies.length > 0
    : request.cookies.length > 0 && hasUnkeyedCookies(request, []);
  if (!losesCookies && (stored || !request.mustRestore)) return 'reduced';
  // Do not strip if the URL is uncacheable for this group or for anonymous requests, which a stripped one would join.
  // Test `whyUncacheable` too, because a 404 without a lifetime leaves collapsing on.
  const isUnshareable =
    isUnlocked(record, collapseGroupOf(request)) ||
    isUnlocked(record, '') ||
    record.whyUncacheable === 'freshness';
  if (!stored && isUnshareable && !isWithheld(record.whyUncacheable)) return 'unchanged';

  return ({ marker, isPaused, expected }) => {
    // A request loses its parameters once the URL has had a response that could be stored.
    if (!losesCookies) return marker?.withheld.length || record.wasReusable ? 'reduced' : 'unchanged';
    const names = stored?.names ?? record.varyNames ?? [];
    if (losesPersonalCookies(requested) && names.includes('cookie')) return 'unchanged';
    const isShared = stored ? sharingStatusOf(stored) < 300 : record.wasReusable && !record.whyUncacheable;
    const isRuled = stripsCookies(resolved);
    if (isPaused && (marker || !isShared)) return request.sessionCookies.length > 0 ? 'alone' : 'unchanged';
    if (isRuled && (!marker || marker.isMatched || isShared)) return 'stripped';
    if (!expected) return 'unchanged';
    return isRuled || marker?.isMatched ? 'compared' : 'unproven';
  };
}

export const losesPersonalCookies = ({ request, resolved }: ResolvedRequest): boolean =>
  hasPersonalCookies(request.lines, resolved.effectiveRules.settings.key?.cookies ? ['cookie'] : []);

/**
 * Returns the collapse group of a request. An uncacheable response stops collapsing only for requests with the same kind of
 * cookies and the same unknown headers; see `Cacheability`.
 */
export function collapseGroupOf({ lane, lines, cookies, sessionCookies }: EdgeRequest): string {
  if (lane !== 'personal' || cookies.length === 0) return unknownPartOf(lines);
  return (sessionCookies.length > 0 ? 'sessions' : 'visitors') + unknownPartOf(lines);
}
