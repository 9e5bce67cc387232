import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';
import { OwnAudience } from '../../../protocol/sites/audience.ts';
import type { ZoneConfig } from './zone.ts';

const bare = (name: string): string => name.replace(/\.$/, '').toLowerCase();
const allows = (site: Site, pop: string): boolean => new OwnAudience(pop).allowsSelf(site);

/** Returns the names above a host: `b.c` and `c` for `a.b.c`. */
const ancestorsOf = (host: string): string[] =>
  host.split('.').flatMap((_, at, labels) => (at > 0 ? labels.slice(at).join('.') : []));

/**
 * Returns the sites whose clients these zones route. The root zone does not count: a catch-all site gets it when there is
 * no other, and no resolver is sent to it.
 */
export function sitesInZones(sites: readonly Site[], zones: readonly ZoneConfig[]): Set<SiteId> {
  const delegated = zones.filter(({ name }) => name !== '.');
  const apexes = new Set(delegated.map(({ name }) => bare(name)));
  const isInside = (host: string) =>
    host === '*' ? apexes.size > 0 : [host, ...ancestorsOf(host)].some((name) => apexes.has(name));
  return new Set(
    sites.flatMap(({ id, zone, hosts }) => (zone !== undefined || hosts.some(isInside) ? id : [])),
  );
}

/** The PoPs to which the zone of `owner` sends the clients of `site`, although `site` does not allow them. */
export interface StrayPops {
  readonly site: Site;
  readonly owner: Site;
  readonly pops: readonly string[];
}

/** Finds the sites that share the zone of another, which allows more of the named PoPs. */
export function* strayPopsOf(
  sites: readonly Site[],
  zones: readonly ZoneConfig[],
  names: readonly string[],
): Iterable<StrayPops> {
  const byId = new Map(sites.map((site) => [site.id, site]));
  const owners = new Map(zones.map(({ name, site }) => [bare(name), site && byId.get(site)]));
  for (const site of sites) {
    const apex = site.zone && bare(site.zone);
    const owner = apex && owners.get(apex);
    // A host below the apex has its own answer. Any other is a CNAME, and its query does not tell the site.
    if (!apex || !owner || site.hosts.every((host) => ancestorsOf(host).includes(apex))) continue;
    const pops = names.filter((name) => allows(owner, name) && !allows(site, name));
    if (pops.length > 0) yield { site, owner, pops };
  }
}
