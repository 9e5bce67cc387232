import type { Settings } from '../../../protocol/cluster/charter/rule-settings.ts';
import { isCloudflareCookie } from '../../../protocol/sites/cloudflare-cookies.ts';
import { isNamed, pairOf } from '../../../protocol/sites/conditions.ts';
import { cookiesIn, readingsOfCookie } from '../../../protocol/sites/cookies.ts';
import { keptCookies } from '../../../protocol/sites/keying.ts';

/** Returns header lines without those that `requestHeaders` replaces or removes. They must not select a variant. */
export function withoutReplaced(
  raw: readonly string[],
  changes: NonNullable<Settings['requestHeaders']>,
): string[] {
  return raw.filter((_, at) => {
    const name = raw[at & ~1]!.toLowerCase();
    // Also drop the spelling with underscores, because CGI and WSGI would read `X_Tenant` as `X-Tenant`.
    return !Object.hasOwn(changes, name) && !Object.hasOwn(changes, name.replaceAll('_', '-'));
  });
}

/** Returns the cookies of all header lines. */
export const cookieLineIn = (raw: readonly string[]): string =>
  raw.filter((_, at) => at % 2 === 1 && isNamed(raw[at - 1] ?? '', 'cookie')).join('; ');

function withCookieLine(raw: readonly string[], line: string): readonly string[] {
  const others = raw.filter((_, at) => !isNamed(raw[at & ~1] ?? '', 'cookie'));
  return line === '' ? others : [...others, 'cookie', line];
}

/** HTTP/2 may give each cookie a line (RFC 9113 §8.2.3). The origin gets one, so the cache must judge them together too. */
export function withJoinedCookies(raw: readonly string[]): readonly string[] {
  let lines = 0;
  for (let at = 0; at < raw.length; at += 2) if (isNamed(raw[at] ?? '', 'cookie')) lines += 1;
  return lines > 1 ? withCookieLine(raw, cookieLineIn(raw)) : raw;
}

/** Returns the names of the cookies in header lines. */
export const cookieNames = (raw: readonly string[]): string[] =>
  cookiesIn(cookieLineIn(raw))
    .map((cookie) => pairOf(cookie)[0])
    .filter((name) => name !== '');

/** Returns the parameters of a target, each as `name=value`. */
export const parametersOf = (target: string): string[] =>
  target
    .replace(/^[^?]*\??/, '')
    .split('&')
    .filter((parameter) => parameter !== '');

/** Returns header lines with only the cookies that `key.cookies` names. */
export function withKeyedCookies(raw: readonly string[], names: readonly string[]): readonly string[] {
  const cookies = names.length > 0 ? cookieLineIn(raw) : '';
  return withCookieLine(raw, cookies && keptCookies(cookies, names));
}

export function withoutCloudflareCookies(raw: readonly string[]): readonly string[] {
  const cookies = cookieLineIn(raw).split(';');
  // An origin could find a further cookie after a comma or a blank.
  const kept = cookies.filter((cookie) => !isCloudflareCookie(cookie) || readingsOfCookie(cookie).length > 1);
  return kept.length === cookies.length ? raw : withCookieLine(raw, kept.join(';').trim());
}
