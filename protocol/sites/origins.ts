import type { Site } from '../cluster/charter/charter.ts';
import { NO_ORIGIN } from '../cluster/charter/folder.ts';
import { OWN_HOST } from '../cluster/charter/origin-settings.ts';
import { SITE_RULE, settingsOf } from '../cluster/charter/rule.ts';
import type { Settings } from '../cluster/charter/rule-settings.ts';
import { type RuledSite, rulesOf } from './effective-rules.ts';
import { fileHostsOf } from './file-hosts.ts';
import { holds, listed, matches, type Pattern, patternOf } from './patterns.ts';

/** A list of origins, and how a PoP reaches them. */
export interface Route extends Pick<Settings, 'originHost' | 'originTls' | 'originAuth' | 'nextAfter404'> {
  /** Name of the rule with these settings. */
  readonly rule: string;
  /** Path of the folder, if that rule is a folder's. */
  readonly folder?: string;
  /** Empty for a site that has only folders. */
  readonly origin: readonly string[];
}

/** Returns the route of a site, followed by those of the rules that change it. */
export function routesOf(site: RuledSite & Pick<Site, 'origin' | 'originHost'>): [Route, ...Route[]] {
  const rules = rulesOf(site)
    .filter(
      (rule) => rule.origin || rule.originHost || rule.originTls || rule.originAuth || rule.nextAfter404,
    )
    .map((rule) => ({ rule: rule.name, path: rule.folder, ...settingsOf(rule) }));
  const isGeneral = ({ rule }: { rule: string }) => rule === SITE_RULE || rule === site.preset?.name;
  const first: Route = { rule: SITE_RULE, origin: site.origin === NO_ORIGIN ? [] : [site.origin] };
  const { originHost } = site;
  const general = rules
    .filter(isGeneral)
    .reduceRight(overlaid, { ...first, ...(originHost && { originHost }) });
  const others = rules
    .filter((rule) => !isGeneral(rule))
    .map((rule) => ({
      ...overlaid(rule.origin ? first : general, rule),
      ...(rule.path && { folder: rule.path }),
    }));
  return [{ ...general, rule: SITE_RULE }, ...others];
}

/** Returns a route for each file host of a site. It gets its own name, and of the origin's settings only the authorities. */
export function fileRoutesOf(site: Parameters<typeof routesOf>[0]): Route[] {
  const routes = routesOf(site);
  return rulesOf(site).flatMap((rule) =>
    (fileHostsOf(settingsOf(rule)) ?? []).map((server) => {
      const { name, folder } = rule;
      const ca = routes.find((route) => route.folder === folder)?.originTls?.ca;
      return {
        rule: name,
        ...(folder && { folder }),
        origin: [server],
        originHost: OWN_HOST,
        ...(ca && { originTls: { ca } }),
      };
    }),
  );
}

/** Returns the origins of a URL that stand in for each other, in order of preference. Under `nextAfter404`, none does. */
export const originsOf = (
  site: Pick<Site, 'origin'>,
  { origin, nextAfter404 }: Pick<Settings, 'origin' | 'nextAfter404'>,
): readonly string[] => (nextAfter404 ? origin?.slice(0, 1) : origin) ?? [site.origin];

const mainOrigins = new WeakMap<object, readonly string[]>();

/** Returns the route of the URLs for which no rule names another, or those of the folders if the site has only them. */
export function mainRoutesOf(site: Parameters<typeof routesOf>[0]): Route[] {
  const [first, ...others] = routesOf(site);
  return first.origin.length > 0 ? [first] : others.filter(({ folder }) => folder);
}

/** Returns the origins of `mainRoutesOf`. The site counts as down while all of them are. Memoized. */
export function mainOriginsOf(site: Parameters<typeof routesOf>[0]): readonly string[] {
  const origins = mainOrigins.getOrInsertComputed(site, () =>
    mainRoutesOf(site).flatMap((route) => originsOf(site, route)),
  );
  return origins;
}

function overlaid(base: Route, over: Settings & { rule: string }): Route {
  const { rule, origin = base.origin, originHost = base.originHost, originTls, originAuth } = over;
  return {
    rule,
    origin,
    ...(originHost && { originHost }),
    ...((over.nextAfter404 ?? base.nextAfter404) && { nextAfter404: true }),
    ...((base.originTls || originTls) && { originTls: { ...base.originTls, ...originTls } }),
    ...((base.originAuth || originAuth) && { originAuth: { ...base.originAuth, ...originAuth } }),
  };
}

/** Whether the PoP reads from the origin in its own name, so that the client's Authorization means nothing. */
export const actsInOwnName = ({ originAuth, authorize }: Settings): boolean =>
  !authorize &&
  originAuth !== undefined &&
  (originAuth.kind !== 'header' || originAuth.name === 'authorization');

/** Whether the Authorization of a client, if it has one, shapes the origin's response. */
export const passesAuthorization = (settings: Settings): boolean =>
  settings.requestHeaders?.authorization === undefined && !settings.authorize && !actsInOwnName(settings);

/** Whether the origin needs the credentials of a client, so that the PoP cannot fetch on its own. */
export const needsClient = ({ authorize, originAuth }: Settings): boolean =>
  authorize !== undefined && originAuth?.secret === undefined;

/**
 * Tells how `follow` covers the host of a URL: `listed` by its full name, `matched` by a pattern, or not at all. An entry
 * without a port covers all ports.
 */
export function followsTo(
  follow: readonly string[] | undefined,
  { hostname, port, protocol }: URL,
): 'listed' | 'matched' | undefined {
  const name = hostname.replace(/\.$/, '');
  const names = [name, `${name}:${port || (protocol === 'https:' ? 443 : 80)}`];
  const fits = (pattern: Pattern, forms: readonly string[]) => forms.some((form) => matches(pattern, form));
  if (!follow || !holds(listed(follow, patternOf), [names], fits)) return undefined;
  // A URL may have a star in its host, which must not pass for the entry that it spells.
  return follow.some((entry) => !entry.includes('*') && names.includes(entry)) ? 'listed' : 'matched';
}
