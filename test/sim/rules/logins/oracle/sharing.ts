/**
 * The table of `docs/reference/sharing.md`, as the most that a cache may share. It only narrows what `test/sim/exceptions.ts`
 * excuses, and has no code of the product.
 */

import type { Headers } from '../../history.ts';
import { hasOnlyAnalytics, isSafe } from '../../oracle/http.ts';
import { marksIn, UNKNOWN_LINKS } from '../marks.ts';
import type { Page } from '../plot.ts';
import type { Arrival, Request } from '../record.ts';

/** The lifetime of a preset outlasts each plot, s. */
const PRESET_SECONDS = 600;
const PERSONAL_HEADERS = ['cookie', 'authorization', 'x-key', 'x-app'];

export const personalHeadersOf = ({ headers }: Request): string[] =>
  PERSONAL_HEADERS.filter((name) => name in headers);

export const isSigned = ({ target }: Request): boolean => marksIn(target).length > 0;
export const isKnownLink = (request: Request): boolean =>
  isSigned(request) && !UNKNOWN_LINKS.some((link) => request.target.includes(link));
export const isAnonymous = (request: Request): boolean =>
  personalHeadersOf(request).length === 0 && !isSigned(request);

/** Returns the seconds of a directive, or 0 if it has no value. A header for CDNs replaces Cache-Control. */
export function directiveOf(headers: Headers, name: string): number | undefined {
  const control =
    headers['cdn-cache-control'] ?? headers['surrogate-control'] ?? headers['cache-control'] ?? '';
  const all = control.split(', ').filter((directive) => directive.split('=')[0] === name);
  const found = all.includes(`${name}=0`) ? `${name}=0` : all[0];
  return found === undefined ? undefined : Number(found.split('=')[1] ?? 0);
}

export const says = (headers: Headers, ...names: string[]): boolean =>
  names.some((name) => directiveOf(headers, name) !== undefined);

function isProhibited(headers: Headers): boolean {
  const forbids = ([name, value]: [string, string]) =>
    name.endsWith('-control') && (name === 'cache-control' ? /private/ : /private|no-store/).test(value);
  return says(headers, 'no-store') || Object.entries(headers).some(forbids);
}

/** Returns how long a response is fresh, ms. */
export function lifetimeMs({ page, whole: { status, headers } }: Pick<Arrival, 'page' | 'whole'>): number {
  if (says(headers, 'no-cache')) return 0;
  const ofRule = status === 200 ? Number.parseInt(page.rule.lifetime ?? '0', 10) : 0;
  const isGuessable =
    (status === 200 || status === 404) && !(page.preset === 'static' && page.path.endsWith('.php'));
  const ofPreset = page.preset && isGuessable ? PRESET_SECONDS : 0;
  return 1000 * (statedSeconds(headers) ?? (ofRule || ofPreset));
}

export const statedSeconds = (headers: Headers): number | undefined =>
  directiveOf(headers, 's-maxage') ?? directiveOf(headers, 'max-age');

/** Whether only a preset gives a response its lifetime. */
export const isGuessed = ({ page, whole }: Arrival): boolean =>
  page.preset !== undefined && statedSeconds(whole.headers) === undefined;

export const forbidsStale = (headers: Headers): boolean =>
  says(headers, 'no-cache', 'must-revalidate', 'proxy-revalidate');

/** Returns how long the origin allows a response to be served after its lifetime, ms. */
export const staleMs = (
  { whole: { headers } }: Pick<Arrival, 'whole'>,
  when: 'while-revalidate' | 'if-error',
): number => (forbidsStale(headers) ? 0 : 1000 * (directiveOf(headers, `stale-${when}`) ?? 0));

/** Whether the origin has sent the head of the page. */
export const isAnswered = ({ fault }: Arrival): boolean =>
  fault === undefined || fault === 'cut' || fault === 'stall';

/** Whether a response may be stored for anyone. */
export function isStorable(arrival: Arrival): boolean {
  const { page, request, whole, headers } = arrival;
  const { rule } = page;
  if (!isAnswered(arrival) || rule.bypass || !isSafe(request)) return false;
  if ('set-cookie' in headers && !rule.ignore) return false;
  // Under `authorize`, the origin decides on each reader instead.
  if (rule.authorize) return true;
  if (isProhibited(headers) || ![200, 302, 404].includes(whole.status)) return false;
  // A 304 without directives leaves the stored ones in force.
  if (arrival.status === 304 && !('cache-control' in headers)) return true;
  const usableMs = lifetimeMs(arrival) + staleMs(arrival, 'while-revalidate') + staleMs(arrival, 'if-error');
  return usableMs > 0 || rule.lifetime === '0s';
}

export const varyOf = ({ headers }: Arrival): string[] => headers.vary?.toLowerCase().split(', ') ?? [];

/** Only Cache-Control itself can release the response to a token. */
function invitesSharing({ headers }: Arrival): boolean {
  const general = { 'cache-control': headers['cache-control'] ?? '' };
  const seconds = statedSeconds(general) ?? 0;
  return (
    seconds > 0 && says(general, 'public', 's-maxage') && !says(general, 'private', 'no-store', 'no-cache')
  );
}

/** Whether a response may be stored for other people, and so at other PoPs. */
export function isShareable(arrival: Arrival): boolean {
  const { page, request, status } = arrival;
  const personal = personalHeadersOf(request);
  if (!isStorable(arrival)) return false;
  if (personal.length === 0 || page.rule.authorize) return true;
  // An unknown link is stored like any other URL, so only its holders can read its response.
  if (status !== 200 || request.method !== 'GET' || isKnownLink(request)) return false;
  if (varyOf(arrival).some((name) => personal.includes(name))) return false;
  if (personal.join() === 'authorization') return invitesSharing(arrival);
  return personal.join() === 'cookie' && hasOnlyAnalytics(request);
}

/** Whether the response to one request may be served for another one, at some time. */
export function mayServe(arrival: Arrival, reader: Request): boolean {
  const { page, request, whole } = arrival;
  if (request.target !== reader.target || !isSafe(reader) || !isStorable(arrival)) return false;
  const keyedCookiesOf = (one: Request) => (page.rule.key ? formsOf(page, one)[1]?.cookie : undefined);
  if (keyedCookiesOf(request) !== keyedCookiesOf(reader)) return false;
  const { cookie, ...stripped } = reader.headers;
  const mayStrip = page.rule.stripCookies && whole.status === 200 && !varyOf(arrival).includes('cookie');
  return [...formsOf(page, reader), ...(mayStrip ? [stripped] : [])].some((headers) => {
    const isSame = (name: string) => request.headers[name] === headers[name];
    // The coding that a client gets is judged by itself.
    if (!varyOf(arrival).every((name) => name === 'accept-encoding' || isSame(name))) return false;
    if (PERSONAL_HEADERS.every(isSame)) return true;
    // As with the page for guests, only `Vary` says that a further cookie or token would change a 200.
    return whole.status === 200 && (personalHeadersOf(request).every(isSame) || isShareable(arrival));
  });
}

/** Returns the headers of a request as it came, and without the cookies that the operator has declared meaningless. */
export function formsOf({ rule, preset }: Page, { headers }: Request): Headers[] {
  const { cookie = '', ...others } = headers;
  if (preset && cookie.split('; ').every((pair) => /^(?:_ga|ajs_user_id)=/.test(pair)))
    return [headers, others];
  if (!rule.key) return [headers];
  const kept = cookie.split('; ').filter((pair) => rule.key?.cookies.includes(pair.replace(/=.*/, '')));
  return [headers, kept.length > 0 ? { ...others, cookie: kept.join('; ') } : others];
}
