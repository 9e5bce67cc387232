import { cookiesIn } from '../../../protocol/sites/cookies.ts';
import { FACTS } from '../semantics/variants.ts';
import type { RequestLines } from '../semantics/vary.ts';

// The two lanes. A cache leaks wherever one step forgets whose request it handles. So each request is classified once, as
// it came, and the steps that share anything take a type that a personal request does not have (`fills/requests.ts`).
// `misses/crossings.ts` has all ways from one lane into the other.

/**
 * - `anonymous`: the origin gets nothing that names the client, except its address.
 * - `personal`: it has a cookie, an unknown header, Authorization, or a signed-in connection.
 * - `signed`: its only personal value is a token in its URL, which all readers of the response have too.
 * - `authorized`: the origin authorizes each reader first, so its credentials select no response.
 */
export type Lane = 'anonymous' | 'personal' | 'signed' | 'authorized';

/** The members of `EdgeRequest` that decide its lane. */
interface Classified {
  readonly needsForwardAuth: boolean;
  readonly hasAuthorization: boolean;
  readonly cookies: readonly string[];
  readonly lines: RequestLines;
  readonly resolved: { readonly signed: boolean } | undefined;
}

/** Returns the lane of a request to which the rules have been applied. */
export function laneOf(request: Classified): Lane {
  if (request.needsForwardAuth) return 'authorized';
  if (request.hasAuthorization || request.cookies.length > 0 || request.lines(FACTS.unknown).length > 0)
    return 'personal';
  return request.resolved?.signed ? 'signed' : 'anonymous';
}

/** Returns the names in a Cookie header. A value without a name has the empty one. */
export const cookieNamesIn = (line: string): string[] =>
  cookiesIn(line).map((cookie) => cookie.slice(0, Math.max(0, cookie.indexOf('='))).trim());

export const nameInSetCookie = (line: string): string => cookieNamesIn(line)[0] ?? '';
