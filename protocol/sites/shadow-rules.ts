import type { Site } from '../cluster/charter/charter.ts';
import type { Rule } from '../cluster/charter/rule.ts';
import type { ResourceKey } from '../core/ids.ts';

// Rules in shadow mode are kept apart in `Site.trial`, so that nothing that serves clients can apply them by mistake.

/** No client can request a key with this ending, because keys have no fragment. */
const SHADOW = '#trial';

/** Returns the key of a resource's shadow entry, which holds what the rules in shadow mode would share. */
export const shadowKey = (key: ResourceKey): ResourceKey => (key + SHADOW) as ResourceKey;

export const isShadowKey = (key: string): boolean => key.endsWith(SHADOW);

/** The inverse of `shadowKey`. Returns any other key unchanged. */
export const withoutShadow = (key: ResourceKey): ResourceKey =>
  isShadowKey(key) ? (key.slice(0, -SHADOW.length) as ResourceKey) : key;

type ShadowedSite = Pick<Site, 'rules' | 'trial'>;

const candidates = new WeakMap<ShadowedSite, ShadowedSite>();

/** Returns a site as it would be if its rules in shadow mode were switched on. Memoized. */
export function candidateOf<S extends ShadowedSite>(site: S): S {
  if (!site.trial) return site;
  let candidate = candidates.get(site);
  if (!candidate) {
    const { trial, ...live } = site;
    const { rules: shadowed, positions, ...ofPreset } = trial;
    const rules: Rule[] = [...(live.rules ?? [])];
    for (const [at, rule] of shadowed.entries()) rules.splice(positions[at] ?? 0, 0, rule);
    candidate = { ...live, ...ofPreset, ...(rules.length > 0 && { rules }) };
    candidates.set(site, candidate);
  }
  return candidate as S;
}

/** Returns a site's rules in shadow mode, grouped by the name of the rule or of the preset. */
export function shadowGroupsOf({ trial }: Pick<Site, 'trial'>): Map<string, readonly Rule[]> {
  const groups = new Map<string, readonly Rule[]>(trial?.rules.map((rule) => [rule.name, [rule]]));
  const preset = trial?.preset;
  return preset ? groups.set(preset.name, [...(groups.get(preset.name) ?? []), ...preset.rules]) : groups;
}

const owners = new WeakMap<Site, ReadonlyMap<Rule, string>>();

/** Returns the name of the group to which a rule in shadow mode belongs; undefined for a live rule. */
export function shadowOfRule(site: Site, rule: Rule): string | undefined {
  const pairs = () =>
    [...shadowGroupsOf(site)].flatMap(([name, rules]) => rules.map((one) => [one, name] as const));
  return owners.getOrInsertComputed(site, () => new Map(pairs())).get(rule);
}

/** Returns rules of the candidate as an operator would write them: with `trial = true` unless they are live. */
export const markedRules = (site: Site, rules: readonly Rule[]): Rule[] =>
  rules.map((rule) => (shadowOfRule(site, rule) === undefined ? rule : { ...rule, trial: true }));
