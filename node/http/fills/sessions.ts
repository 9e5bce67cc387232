import { isAnalyticsCookie } from '../../../protocol/sites/analytics-cookies.ts';
import { pairOf } from '../../../protocol/sites/conditions.ts';
import { cookiesIn } from '../../../protocol/sites/cookies.ts';
import { cookieNamesIn } from '../admission/lane.ts';
import { type Fields, firstOf, linesOf } from '../semantics/fields.ts';
import { CREDENTIALS } from '../semantics/request-fields.ts';
import { personalOf } from '../semantics/variants.ts';
import type { PersonalRequest, SharedRequest } from './fill.ts';

// Even a GET can change something: the origin may replace the session that it gets, and end the old one. So a request with
// a session is never sent in the background, and its client waits for the response. If a stored response takes the place
// of that one, as after a 503, the client still gets its cookies (`delivery/owed-cookies.ts`).

/** Whether the origin gets a credential, an unknown header, or a cookie that is not for analytics. `names` are those in Vary. */
export function carriesSession(
  sent: SharedRequest | PersonalRequest,
  names: readonly string[] = [],
): boolean {
  const fields = sent.lane === 'personal' ? sent.headers : sent.credentials;
  const routing = names.filter((name) => !CREDENTIALS.has(name));
  return (
    firstOf(fields, 'authorization') !== undefined ||
    !cookieNamesIn(firstOf(fields, 'cookie') ?? '').every(isAnalyticsCookie) ||
    personalOf(sent.lines, routing).length > 0
  );
}

/**
 * Whether the client must get the cookies of a response. A stripped request may have been taken for a guest's. Its response
 * counts only if it changes a cookie that the origin got, and sets none of those that were `removed`.
 */
export function renewsSession(
  sent: SharedRequest | PersonalRequest,
  response: Fields,
  removed: readonly string[] = [],
): boolean {
  if (sent.lane !== 'personal' && !carriesSession(sent)) return false;
  const cookies = linesOf(response, 'set-cookie').map((line) => pairOf(line.replace(/;.*/, '')));
  if (!sent.stripped) return cookies.length > 0;
  const kept = new Map(cookiesIn(firstOf(sent.headers, 'cookie') ?? '').map(pairOf));
  const isChanged = cookies.some(([name, value]) => kept.has(name) && kept.get(name) !== value);
  return isChanged && !cookies.some(([name]) => removed.includes(name));
}
