import { LIMIT_NAMES, type LimitName } from '../cluster/charter/limits.ts';
import type { Settings } from '../cluster/charter/rule-settings.ts';
import { isNamed, type RuledRequest } from './conditions.ts';
import { isPreflight } from './cors.ts';
import {
  type CompiledRule,
  deciderOf,
  type EffectiveRules,
  effectiveRulesOfKey,
  filledIn,
  withoutQuery,
} from './effective-rules.ts';
import { isCanonicalKey } from './key.ts';
import { type KeyedSite, keyingOf } from './keying.ts';
import { passesAuthorization } from './origins.ts';
import { shortlistOf } from './rule-index.ts';

/** What a rule does with a request instead of using the cache. */
export type Action =
  | { readonly kind: 'respond'; readonly rule: CompiledRule; readonly status: number }
  /** `isForCredentials`: the rule overrules the origin, which it must not do for a request with Authorization. */
  | { readonly kind: 'bypass'; readonly rule: CompiledRule; readonly isForCredentials?: boolean };

/** Returns the action for a request, or undefined if the cache handles it. `respond` goes before `bypass`. */
export function actionOf(effectiveRules: EffectiveRules, request: RuledRequest): Action | undefined {
  const { rivals, bypassers, overruledBy } = effectiveRules;
  // A preflight has passed no check of access, and a browser accepts only a success for it.
  if (effectiveRules.settings.cors && isPreflight(request))
    return { kind: 'respond', rule: { ...deciderOf(effectiveRules, 'cors')!, settings: {} }, status: 204 };
  let response = responseOf(effectiveRules, request);
  for (const rival of rivals) response ??= responseOf(rival, request);
  if (response) return response;
  const bypasser = firstHolding(bypassers, request);
  if (bypasser?.settings.bypass) return { kind: 'bypass', rule: bypasser };
  if (overruledBy && sendsCredentials(effectiveRules, request))
    return { kind: 'bypass', rule: overruledBy, isForCredentials: true };
  return undefined;
}

function responseOf({ responders }: EffectiveRules, request: RuledRequest): Action | undefined {
  const rule = firstHolding(responders, request);
  const status = rule?.settings.respond;
  return rule && status ? { kind: 'respond', rule, status } : undefined;
}

/** The rule that decides a limit for a request, and its value. */
export interface Limiter<Name extends LimitName = LimitName> {
  readonly rule: CompiledRule;
  readonly limit: Exclude<Settings[Name], false | undefined>;
}

export type Limiters = { readonly [Name in LimitName]?: Limiter<Name> | undefined };

/** Returns the limits for a request, if it has any. They apply unless a rule responds. */
export function limitersOf(effectiveRules: EffectiveRules, request: RuledRequest): Limiters | undefined {
  let limiters = ownLimitersOf(effectiveRules, request);
  for (const rival of effectiveRules.rivals) {
    const others = ownLimitersOf(rival, request);
    for (const name of LIMIT_NAMES)
      if (others?.[name] && !limiters?.[name]) limiters = { ...limiters, [name]: others[name] };
  }
  return limiters;
}

function ownLimitersOf({ limiters }: EffectiveRules, request: RuledRequest): Limiters | undefined {
  if (limiters.length === 0) return undefined;
  const decided: { [Name in LimitName]?: Limiter | undefined } = {};
  for (const rule of shortlistOf(limiters, request)) {
    const open = LIMIT_NAMES.filter((name) => name in rule.settings && !(name in decided));
    if (open.length === 0 || !rule.tests.every((test) => test.holds(request))) continue;
    for (const name of open) {
      const limit = rule.settings[name];
      decided[name] = limit ? { rule, limit } : undefined;
    }
  }
  return LIMIT_NAMES.some((name) => decided[name]) ? (decided as Limiters) : undefined;
}

function firstHolding(rules: readonly CompiledRule[], request: RuledRequest): CompiledRule | undefined {
  for (const rule of shortlistOf(rules, request))
    if (rule.tests.every((test) => test.holds(request))) return rule;
  return undefined;
}

/** Whether the client's Authorization shapes the origin's response. */
function sendsCredentials({ settings }: EffectiveRules, { raw }: RuledRequest): boolean {
  for (let at = 0; at < raw.length; at += 2) {
    if (isNamed(raw[at]!, 'authorization')) return passesAuthorization(settings);
  }
  return false;
}

/** Whether any request for the URL can get an action, or a limit. */
export const mayAct = ({ responders, bypassers, limiters, rivals }: EffectiveRules): boolean =>
  rivals.length > 0 || responders.length > 0 || bypassers.length > 0 || limiters.length > 0;

/** Whether every GET of a canonical target gets an action, so that no client could use a stored response. */
export function alwaysActs(effectiveRules: EffectiveRules, target: string): boolean {
  const { bypassers, rivals, isContested } = effectiveRules;
  const request = { method: 'GET', query: queryOf(target), address: '', raw: [] };
  const always = (rules: readonly CompiledRule[], setting: 'respond' | 'bypass'): boolean => {
    for (const { tests, settings } of shortlistOf(rules, request)) {
      const known = tests.filter(({ kind }) => kind === 'method' || kind === 'query');
      if (!known.every((test) => test.holds(request))) continue;
      if (settings[setting] === false) return false;
      if (known.length === tests.length) return true;
    }
    return false;
  };
  const isAnswered = [effectiveRules, ...rivals].some(({ responders }) => always(responders, 'respond'));
  return isContested || isAnswered || always(bypassers, 'bypass');
}

/** Returns the query of a target, without the question mark. */
export function queryOf(target: string): string {
  const mark = target.indexOf('?');
  return mark < 0 ? '' : target.slice(mark + 1);
}

/** Returns where a rule redirects a target with a canonical path, if it does. The query is kept. */
export function locationOf(rule: CompiledRule, target: string, query: string): string | undefined {
  if (rule.settings.location === undefined) return undefined;
  // A client would read two slashes at the start as a host.
  const filled = filledIn(rule.settings.location, rule, withoutQuery(target)).replace(/^\/+/, '/');
  if (query === '') return filled;
  const [, url = '', fragment = ''] = /^([^#]*)(.*)$/.exec(filled) ?? [];
  return `${url}${url.includes('?') ? '&' : '?'}${query}${fragment}`;
}

/**
 * Whether the rules keep every GET of a resource from the cache, or give it another key than they did before.
 * Replication or a refresh would then be wasted.
 */
export function isNeverCached(site: KeyedSite, key: string): boolean {
  const url = key.replace(/#.*/s, '');
  return alwaysActs(effectiveRulesOfKey(site, key), url) || !isCanonicalKey(url, keyingOf(site));
}
