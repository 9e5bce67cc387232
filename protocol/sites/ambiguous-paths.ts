import { isDeepStrictEqual } from 'node:util';
import type { Site } from '../cluster/charter/charter.ts';
import { LIMIT_NAMES } from '../cluster/charter/limits.ts';
import { PresageError } from '../core/errors.ts';
import { actionOf, limitersOf } from './actions.ts';
import type { RuledRequest } from './conditions.ts';
import { type EffectiveRules, effectiveRulesOf, rulesOf, withoutQuery } from './effective-rules.ts';
import { fileRoutesOf, routesOf } from './origins.ts';
import { hasDotSegment, leavesRoot } from './readings.ts';

/** The settings that decide where a request goes, and with which rights. */
const ROUTING = ['origin', 'originHost', 'originAuth', 'requestHeaders', 'rewrite'] as const;

const refuse = (why: string): never => {
  throw new PresageError('HTTP_MALFORMED', why);
};

/**
 * Throws `HTTP_MALFORMED` if an origin could read a target as one outside its base path, or if no request can obey the
 * rules of all its readings.
 */
export function checkReadings(site: Site, host: string, target: string, request: RuledRequest): void {
  const path = withoutQuery(target);
  if (hasDotSegment(path) && (guardsPaths(site) || leavesRoot(path)))
    refuse('The path has a hidden dot segment');
  const own = effectiveRulesOf(site, host, path);
  if (!own.isContested || actionOf(own, request)?.kind === 'respond') return;
  const limiters = limitersOf(own, request);
  const conflicts = (rival: EffectiveRules) => {
    const { settings } = rival;
    const other = limitersOf(rival, request);
    return (
      settings.folder?.path !== own.settings.folder?.path ||
      ROUTING.some((name) => !isDeepStrictEqual(settings[name], own.settings[name])) ||
      (settings.authorize && !isDeepStrictEqual(settings.authorize, own.settings.authorize)) ||
      LIMIT_NAMES.some((name) => other?.[name] && other[name].rule !== limiters?.[name]?.rule)
    );
  };
  if (own.rivals.some(conflicts)) refuse('The origin could read this path as one with other rules');
}

const guarding = new WeakMap<Site, boolean>();

/** Whether clients may reach only some paths of the origin. Memoized, because a site may have thousands of rules. */
function guardsPaths(site: Site): boolean {
  const hasBasePath = (origin: string) => URL.parse(origin)?.pathname !== '/';
  const guards =
    guarding.get(site) ??
    (site.private ||
      [...routesOf(site), ...fileRoutesOf(site)].some(
        ({ origin, originAuth }) => originAuth || origin.some(hasBasePath),
      ) ||
      rulesOf(site).some(
        (rule) =>
          'rewrite' in rule ||
          (rule.path && ['respond', 'authorize', ...LIMIT_NAMES, ...ROUTING].some((name) => name in rule)),
      ));
  guarding.set(site, guards);
  return guards;
}
