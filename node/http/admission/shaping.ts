import type { Settings } from '../../../protocol/charter/rule-settings.ts';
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

/** Returns header lines with only the cookies that `key.cookies` names, in one line. */
export function withKeyedCookies(raw: readonly string[], names: readonly string[]): readonly string[] {
  const kept: string[] = [];
  let cookies = '';
  for (let at = 0; at + 1 < raw.length; at += 2) {
    const name = raw[at]!;
    if (name.length !== 6 || name.toLowerCase() !== 'cookie') kept.push(name, raw[at + 1]!);
    else if (names.length > 0) cookies += `${raw[at + 1]};`;
  }
  const line = cookies && keptCookies(cookies, names);
  if (line !== '') kept.push('cookie', line);
  return kept;
}
