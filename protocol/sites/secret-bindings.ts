import { hash } from 'node:crypto';
import type { Charter, Site } from '../cluster/charter/charter.ts';
import { SITE_RULE, settingsOf } from '../cluster/charter/rule.ts';
import type { Settings } from '../cluster/charter/rule-settings.ts';
import { rulesOf } from './effective-rules.ts';
import { candidateOf } from './shadow-rules.ts';

// A charter names the secrets of the PoPs without containing them. But whoever chooses where a secret is sent can read
// it. A *binding* is one such choice: the origin, and each setting that decides who listens there or in which form the
// secret arrives. Rules combine entry by entry, so every combination counts, whether or not a URL matches it.

/** Returns the bindings that only `after` has, each as a phrase such as `the secret "s3" to https://example.net`. */
export function newBindings(before: Charter, after: Charter): string[] {
  const bound = new Set(bindingsOf(before));
  return [...new Set(bindingsOf(after))].filter((binding) => !bound.has(binding));
}

function* bindingsOf({ sites, acme }: Charter): Iterable<string> {
  if (acme?.externalAccount) yield `the secret "${acme.externalAccount}" to ${acme.directory}`;
  for (const site of new Set([...sites, ...sites.map(candidateOf)])) yield* bindingsOfSite(site);
}

function* bindingsOfSite(site: Site): Iterable<string> {
  const written = rulesOf(site);
  if (!written.some((rule) => rule.originAuth)) return;
  const rules = written.map((rule) => ({
    isGeneral: rule.name === SITE_RULE,
    isForAll: !rule.path && !rule.host,
    ...settingsOf(rule),
  }));
  for (const rule of rules)
    if (rule.origin && !rule.isGeneral) yield* combinations(rule.origin, [{ ...rule, isForAll: true }]);
  // A rule with an origin keeps its settings to itself, unless the origin of the site comes first.
  const first = rules.findIndex(({ isGeneral, origin }) => isGeneral && origin);
  const shared = rules.filter(({ origin }, at) => !origin || (first >= 0 && at >= first));
  const origins = [site.origin, ...rules.flatMap(({ isGeneral, origin = [] }) => (isGeneral ? origin : []))];
  const { originHost } = site;
  yield* combinations(origins, [...shared, ...(originHost ? [{ originHost, isForAll: true }] : [])]);
}

/** A rule `isForAll` if it applies to every request to these origins. */
function* combinations(
  origins: readonly string[],
  rules: readonly (Settings & { readonly isForAll: boolean })[],
): Iterable<string> {
  const manners = new Set(rules.flatMap(mannersOf));
  if (!rules.some(({ originHost, isForAll }) => originHost && isForAll)) manners.add('without originHost');
  for (const secret of new Set(rules.flatMap(({ originAuth }) => originAuth?.secret ?? []))) {
    for (const origin of origins) {
      yield `the secret "${secret}" to ${origin}`;
      for (const manner of manners) yield `the secret "${secret}" to ${origin} ${manner}`;
    }
  }
}

const mannersOf = ({ originHost, originTls, originAuth }: Settings): string[] =>
  Object.entries({
    originHost,
    'originTls.name': originTls?.name,
    'originTls.ca': originTls?.ca && `sha256:${hash('sha256', originTls.ca)}`,
    'originAuth.kind': originAuth?.kind,
    'originAuth.name': originAuth?.name,
  }).flatMap(([key, value]) => (value === undefined ? [] : `with ${key} = "${value}"`));
