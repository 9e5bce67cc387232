import type { Site } from '../cluster/charter/charter.ts';
import type { Settings } from '../cluster/charter/rule-settings.ts';
import type { SiteId } from '../core/ids.ts';
import { hash32 } from '../core/math/rendezvous.ts';
import { originsOf, routesOf } from './origins.ts';
import type { Sites } from './sites.ts';

/**
 * Names the origins that the rules give a URL. They may be down, slow or far away while the site's others are not. The route of a
 * site's own origins has the id of the site, and any other has that form too, because PoPs tell each other their times by it.
 */
export type RouteId = SiteId;

const idOf = (site: Site, origins: readonly string[]): RouteId =>
  `${site.id.slice(0, 54)}.${hash32([site.id, ...origins].join()).toString(16)}` as RouteId;

interface SiteRoutes {
  readonly own: string;
  readonly others: Map<RouteId, readonly string[]>;
  readonly bySettings: WeakMap<object, RouteId>;
}
const known = new WeakMap<Site, SiteRoutes>();

const routesIn = (site: Site): SiteRoutes =>
  known.getOrInsertComputed(site, () => {
    const [own = [], ...others] = routesOf(site).map((route) => originsOf(site, route));
    return {
      own: own.join(),
      others: new Map(others.map((origins) => [idOf(site, origins), origins])),
      bySettings: new WeakMap(),
    };
  });

/** Returns the route of a URL. */
export function routeOf({
  site,
  effectiveRules: { settings },
}: {
  readonly site: Site;
  readonly effectiveRules: { readonly settings: Settings };
}): RouteId {
  const { own, others, bySettings } = routesIn(site);
  if (others.size === 0) return site.id;
  return bySettings.getOrInsertComputed(settings, () => {
    const origins = originsOf(site, settings);
    if (origins.join() === own) return site.id;
    others.set(idOf(site, origins), origins);
    return idOf(site, origins);
  });
}

/** Returns the site of a route. `origins` is missing for the site's own. */
export function routeNamed(
  sites: Pick<Sites, 'ofId' | 'all'>,
  id: RouteId,
): { readonly site: Site; readonly origins?: readonly string[] } | undefined {
  const own = sites.ofId(id);
  if (own) return { site: own };
  const named = sites.ofId(id.slice(0, id.lastIndexOf('.')) as SiteId);
  for (const site of named ? [named] : sites.all) {
    const origins = routesIn(site).others.get(id);
    if (origins) return { site, origins };
  }
  return undefined;
}
