import { isDeepStrictEqual } from 'node:util';
import type { Site } from '../cluster/charter/charter.ts';
import { LIMIT_NAMES } from '../cluster/charter/limits.ts';
import { PresageError } from '../core/errors.ts';
import { actionOf, limitersOf } from './actions.ts';
import type { RuledRequest } from './conditions.ts';
import { type EffectiveRules, effectiveRulesOf, rulesOf, withoutQuery } from './effective-rules.ts';
import { routesOf } from './origins.ts';

/** The settings that decide who gets a response, and from where. */
const GUARDS = ['origin', 'originHost', 'originAuth', 'authorize', 'requestHeaders', 'rewrite'] as const;
const CONTROL = /%(?:[01][0-9A-F]|7F)/g;
const DOT_SEGMENT = /\/\.\.?(?:[/;]|%3B|$)/;

/** Returns the ways in which origins read the backslashes and control characters of a path, starting with the literal one. */
export function readingsOf(target: string): string[] {
  const path = withoutQuery(target);
  const controls = [path, path.replace(CONTROL, ''), path.split(CONTROL, 1)[0] ?? ''];
  return [...new Set(controls.flatMap((one) => [one, one.replaceAll('%5C', '/')]))];
}

const refuse = (why: string): never => {
  throw new PresageError('HTTP_MALFORMED', why);
};

/**
 * Throws `HTTP_MALFORMED` if an origin could read an ambiguous target as one outside its base path, or as one that the
 * rules block or guard differently.
 */
export function checkReadings(site: Site, host: string, target: string, request: RuledRequest): void {
  const readings = readingsOf(target);
  // Origins resolve hidden dot segments in too many ways to try them all.
  if (hidesDotSegment(target) && (guardsPaths(site) || readings.map(withSeparators).some(leavesRoot)))
    refuse('The path has an encoded dot segment');
  const [literal, ...others] = readings.map((path) => effectiveRulesOf(site, host, path));
  const isAnswered = (effectiveRules: EffectiveRules) =>
    actionOf(effectiveRules, request)?.kind === 'respond';
  if (!literal || isAnswered(literal)) return;
  const differs = ({ settings }: EffectiveRules) =>
    settings.folder?.path !== literal.settings.folder?.path ||
    GUARDS.some((name) => !isDeepStrictEqual(settings[name], literal.settings[name]));
  const isLimited = (effectiveRules: EffectiveRules) => {
    const [own, other] = [limitersOf(literal, request), limitersOf(effectiveRules, request)];
    return LIMIT_NAMES.some((name) => ![undefined, own?.[name]?.rule].includes(other?.[name]?.rule));
  };
  if (
    others.some(
      (effectiveRules) => isAnswered(effectiveRules) || differs(effectiveRules) || isLimited(effectiveRules),
    )
  )
    refuse('The origin could read this path as one with other rules');
}

const guarding = new WeakMap<Site, boolean>();

/** Whether clients may reach only some paths of the origin. Memoized, because a site may have thousands of rules. */
function guardsPaths(site: Site): boolean {
  const hasBasePath = (origin: string) => URL.parse(origin)?.pathname !== '/';
  const guards =
    guarding.get(site) ??
    (site.private ||
      routesOf(site).some(({ origin, originAuth }) => originAuth || origin.some(hasBasePath)) ||
      rulesOf(site).some(
        (rule) =>
          'rewrite' in rule ||
          (rule.path && ['respond', ...LIMIT_NAMES, ...GUARDS].some((name) => name in rule)),
      ));
  guarding.set(site, guards);
  return guards;
}

function leavesRoot(path: string): boolean {
  let depth = 0;
  for (const [name] of path.split('/').map((segment) => segment.split(/;|%3B/, 1))) {
    if (name === '..') depth -= 1;
    else if (name !== '' && name !== '.') depth += 1;
    if (depth < 0) return true;
  }
  return false;
}

/** Whether an origin could find a dot segment in a canonical path. */
const hidesDotSegment = (target: string): boolean =>
  readingsOf(target).some((path) => DOT_SEGMENT.test(withSeparators(path)));

const withSeparators = (path: string): string => path.replaceAll('%2E', '.').replaceAll('%2F', '/');
