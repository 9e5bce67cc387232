import { nameInSetCookie } from '../admission/lane.ts';
import type { EdgeRequest } from '../admission/request.ts';
import type { Reply } from '../cache/reply.ts';
import { type Fields, linesOf } from '../semantics/fields.ts';

// The origin may renew a session in a response that its client never gets, such as a 503 in whose place it gets a stored
// page. The request keeps those cookies, because its reply can still be replaced until the first byte, also by an error.

/** Keeps the cookies of a response to this client's own request. */
export function oweCookies(request: EdgeRequest, response: Fields): void {
  const cookies = response.filter(([name]) => name === 'set-cookie');
  request.owedCookies = [...unlessSet(request.owedCookies, cookies), ...cookies];
}

/** Adds the cookies that a request has kept, unless the reply has newer values. */
export function withOwedCookies(reply: Reply, request: EdgeRequest | undefined): Reply {
  if (!request?.owedCookies.length) return reply;
  const { fields, personal = [] } = reply;
  const cookies = unlessSet(request.owedCookies, [...fields, ...personal]);
  return cookies.length > 0 ? { ...reply, personal: [...cookies, ...personal], isPrivate: true } : reply;
}

function unlessSet(cookies: Fields, newer: Fields): Fields {
  const names = linesOf(newer, 'set-cookie').map(nameInSetCookie);
  return cookies.filter(([, value]) => !names.includes(nameInSetCookie(value)));
}
