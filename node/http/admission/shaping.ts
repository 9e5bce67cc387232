import type { Settings } from '../../../protocol/cluster/charter/rule-settings.ts';
import { isNamed, pairOf } from '../../../protocol/sites/conditions.ts';
import { keptCookies } from '../../../protocol/sites/keying.ts';

/** Returns header lines without those that `requestHeaders` replaces or removes. They must not select a variant. */
export function withoutReplaced(
  raw: readonly string[],
  changes: NonNullable<Settings['requestHeaders']>,
): string[] {
  return raw.filter((_, at) => {
    const name = raw[at & ~1]!.toLowerCase();
    // CGI and WSGI would read `X_Tenant` as `X-Tenant`.
    return !Object.hasOwn(changes, name) && !Object.hasOwn(changes, name.replaceAll('_', '-'));
  });
}

/** Returns the names of the cookies in header lines. */
export const cookieNames = (raw: readonly string[]): string[] =>
  raw
    .filter((_, at) => at % 2 === 1 && isNamed(raw[at - 1] ?? '', 'cookie'))
    .flatMap((line) => line.split(';').map((cookie) => pairOf(cookie)[0]))
    .filter((name) => name !== '');

/** Returns the parameters of a target, each as `name=value`. */
export const parametersOf = (target: string): string[] =>
  target
    .replace(/^[^?]*\??/, '')
    .split('&')
    .filter((parameter) => parameter !== '');

/** Returns header lines with only the cookies that `key.cookies` names, in one line. */
export function withKeyedCookies(raw: readonly string[], names: readonly string[]): readonly string[] {
  const kept = raw.slice();
  let cookies = '';
  for (let at = kept.length - 2; at >= 0; at -= 2) {
    if (!isNamed(kept[at]!, 'cookie')) continue;
    if (names.length > 0) cookies = `${kept[at + 1]};${cookies}`;
    kept.splice(at, 2);
  }
  const line = cookies && keptCookies(cookies, names);
  if (line !== '') kept.push('cookie', line);
  return kept;
}
