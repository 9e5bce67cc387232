import { isDeepStrictEqual } from 'node:util';
import type { Site } from '../cluster/charter/charter.ts';
import type { Rule } from '../cluster/charter/rule.ts';
import { pairOf } from './conditions.ts';
import { readingsOfCookie } from './cookies.ts';
import { effectiveRulesOf, type RuledSite, rulesOf } from './effective-rules.ts';
import { folderAt } from './folders.ts';
import type { Keying } from './key.ts';
import { covers, listed, patternOf, urlPatternOf } from './patterns.ts';

export type KeyedSite = RuledSite & Pick<Site, 'normalise'>;

/** The `normalise.dropParameters` of the presets. A signed site has them as if the operator had written them. */
export const DROPPED_BY_PRESET: Readonly<Record<string, readonly string[]>> = {
  hls: ['CMCD'],
  vod: ['CMCD'],
  wordpress: ['utm_*', 'gclid', 'fbclid'],
};

const keyings = new WeakMap<KeyedSite, Keying>();

/** Returns how the URLs of a site become cache keys: by `normalise`, and by `key.query` of its rules. */
export function keyingOf(site: KeyedSite): Keying {
  if (!site.rules && !site.preset && !site.folders) return site.normalise;
  let keying = keyings.get(site);
  if (!keying) {
    const queryRule: Keying['queryRule'] = (host, path) => {
      const names = effectiveRulesOf(site, host, path).settings.key?.query;
      const list = names && listed(names, urlPatternOf);
      return list && ((name) => covers(list, name));
    };
    const { normalise, preset, folders } = site;
    const isOfPreset = isDeepStrictEqual(normalise.dropParameters, DROPPED_BY_PRESET[preset?.name ?? '']);
    const inFolder = (path: string) => folderAt(site, path) && { ...normalise, dropParameters: [] };
    keying = {
      ...normalise,
      ...(queryRulesOf(site).length > 0 && { queryRule }),
      ...(folders && isOfPreset && { inFolder }),
    };
    keyings.set(site, keying);
  }
  return keying;
}

/** Returns the parts of a site's rules that decide `key.query`. */
export const queryRulesOf = (site: RuledSite): Rule[] =>
  rulesOf(site).flatMap(({ host, path, ignoreCase, key }) => {
    const { query } = (key ?? {}) as { query?: readonly string[] };
    return query
      ? [
          {
            name: 'query',
            ...(host && { host }),
            ...(path && { path }),
            ...(ignoreCase && { ignoreCase }),
            key: { query: query.toSorted() },
          },
        ]
      : [];
  });

/**
 * Reduces a `Cookie` header to the cookies in `key.cookies`, and those whose value could hide one of them. Sorts them, so
 * that any order gives the same variant.
 */
export function keptCookies(line: string, names: readonly string[]): string {
  const list = listed(names, patternOf);
  const isKept = ([name]: readonly [string, string]) => name !== '' && covers(list, name);
  return line
    .split(';')
    .filter((cookie) => readingsOfCookie(cookie).map(pairOf).some(isKept))
    .map(pairOf)
    .sort(([a], [b]) => (a < b ? -1 : a > b ? 1 : 0))
    .map(([name, value]) => `${name}=${value}`)
    .join('; ');
}
