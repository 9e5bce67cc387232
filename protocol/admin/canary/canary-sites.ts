import { isDeepStrictEqual } from 'node:util';
import type { Site } from '../../cluster/charter/charter.ts';
import type { Rule } from '../../cluster/charter/rule.ts';
import { queryRulesOf } from '../../sites/keying.ts';
import { routesOf } from '../../sites/origins.ts';
import { asksAlike } from '../../sites/periods.ts';
import { Sites } from '../../sites/sites.ts';
import { NO_SITE } from '../monitoring/response-counts.ts';

/** Returns the hosts of `before` that no site of `after` serves. */
export function removedHosts(before: readonly Site[], after: readonly Site[]): string[] {
  const next = new Sites({ sites: after });
  return before.flatMap(({ hosts }) => hosts.filter((host) => !next.ofHost(host)));
}

/** Returns the ids of the sites that are new, removed or changed, and `NO_SITE` if a host is removed. */
export function changedSites(before: readonly Site[], after: readonly Site[]): string[] {
  const [old, next] = [new Sites({ sites: before }), new Sites({ sites: after })];
  const ids = new Set([...before, ...after].map(({ id }) => id));
  const changed = [...ids].filter((id) => !isDeepStrictEqual(old.ofId(id), next.ofId(id)));
  return removedHosts(before, after).length > 0 ? [...changed, NO_SITE] : changed;
}

const routesIn = (site: Site, folder: string | undefined) =>
  routesOf(site).flatMap(({ rule: _, ...route }) => (route.folder === folder ? [route] : []));

/** Returns undefined, which stands for the URLs outside the folders, and the paths of the folders. */
const partsOf = ({ folders = [] }: Site): (string | undefined)[] => [
  undefined,
  ...folders.map(({ path }) => path),
];

const isRerouted = (old: Site, site: Site, folder: string | undefined): boolean =>
  !isDeepStrictEqual(routesIn(old, folder), routesIn(site, folder));

/** Whether a site reaches its origins in another way than before, or is new. */
export const hasNewRoutes = (old: Site | undefined, site: Site): boolean =>
  !old || [...partsOf(old), ...partsOf(site)].some((folder) => isRerouted(old, site, folder));

/** Returns rules that overrule `key.query` of a site with that of its `old` version. */
function keepingKeys(old: Site, site: Site): Rule[] {
  const rules = queryRulesOf(old);
  return isDeepStrictEqual(rules, queryRulesOf(site))
    ? []
    : [...rules, { name: 'query', key: { query: ['*'] } }];
}

/**
 * Returns the sites with which a canary PoP serves clients. They differ from `after`, so that the canary leaves nothing
 * behind, even if the PoP is killed:
 *
 * - Clients and their caches get `no-store` from a changed site.
 * - Rules that shape a response already change its config hash. A site or folder with other origins gets its own hash, too. No
 *   other PoP and no other charter then uses what it stores, and the canary sees the new origin at once.
 * - What concerns other PoPs, purges or the disk stays as it is, also the cache keys. A removed site only loses its hosts.
 *
 * @param id unique to this canary run; letters and digits
 */
export function canarySites(before: readonly Site[], after: readonly Site[], id: string): Site[] {
  const [standing, next] = [new Sites({ sites: before }), new Sites({ sites: after })];
  const tried = after.map((site): Site => {
    const old = standing.ofId(site.id);
    if (old && isDeepStrictEqual(old, site)) return old;
    const isAllApart = !old || !asksAlike(old, site) || old.shareCookies !== site.shareCookies;
    const apart = partsOf(site).filter((folder) => isAllApart || isRerouted(old, site, folder));
    const marking = { requestHeaders: { [`trial-${id}`]: false } };
    const rule: Rule = {
      name: 'trial',
      responseHeaders: { 'cache-control': 'no-store' },
      ...(apart.includes(undefined) && marking),
    };
    // A folder takes `requestHeaders` only from a rule that names it.
    const ofFolders = apart.flatMap((folder) =>
      folder ? { name: 'trial', path: [`${folder}*`], ...marking } : [],
    );
    const folders = site.folders?.map(({ watch: _, ...folder }) => {
      const watch = old?.folders?.find(({ path }) => path === folder.path)?.watch;
      return { ...folder, ...(watch && { watch }) };
    });
    const { watch: _watch, verify: _verify, ...rest } = site;
    const { secret, allow, normalise } = old ?? site;
    return {
      ...rest,
      ...(old?.watch && { watch: old.watch }),
      ...(old?.verify && { verify: old.verify }),
      ...(folders && { folders }),
      ...(apart.length > 0 && { shield: 'off' }),
      secret,
      allow,
      normalise,
      rules: [rule, ...ofFolders, ...(old ? keepingKeys(old, site) : []), ...(site.rules ?? [])],
    };
  });
  return [...tried, ...before.filter((site) => !next.ofId(site.id)).map((site) => ({ ...site, hosts: [] }))];
}
