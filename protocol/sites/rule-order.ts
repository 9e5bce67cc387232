/** Finds rules that are spelled correctly, but that an earlier rule or their own redirect defeats. */

import { CONDITIONS, type Rule } from '../cluster/charter/rule.ts';
import { SETTING_NAMES, SETTINGS, type SettingName } from '../cluster/charter/rule-settings.ts';
import { effectiveRulesOf, type RuledSite } from './effective-rules.ts';
import {
  capturesOf,
  comparablePath,
  covers,
  listed,
  patternOf,
  urlPatternOf,
  withCaptures,
} from './patterns.ts';
import { RuleIndex } from './rule-index.ts';

/** Maximum number of earlier rules that one is compared with, and of the patterns in a comparison. */
const COMPARED_MAX = 64;
/** Number of redirects by one rule that count as a loop. */
const LOOP = 4;

/** Returns a function that names the settings of the rule at a position which an earlier one decides for all its requests. */
export function shadowsIn(rules: readonly Rule[]): (position: number) => Iterable<string> {
  const compiled = rules.map((rule) => ({
    rule,
    host: rule.host && listed(rule.host, patternOf),
    path: rule.path && listed(rule.path, patternOf),
    texts: CONDITIONS.map((name) => JSON.stringify(rule[name])),
  }));
  type Compiled = (typeof compiled)[number];
  const index = new RuleIndex(compiled);
  const firstWith = new Map(
    compiled.map(({ texts }, position) => [texts.join(), position] as const).reverse(),
  );

  /** A pattern that matches the text of another one matches all that the other does. */
  const includes = (wide: Compiled, narrow: Compiled) =>
    (!wide.path || !wide.rule.ignoreCase === !narrow.rule.ignoreCase) &&
    CONDITIONS.every((name, at) => {
      if (wide.texts[at] === undefined || wide.texts[at] === narrow.texts[at]) return true;
      const list = name === 'host' || name === 'path' ? wide[name] : undefined;
      if (!list || list.excepted.length > 0 || list.wanted.length > COMPARED_MAX) return false;
      return samplesOf(narrow.rule, name).every((text) => covers(list, text));
    });

  return function* (position) {
    const own = compiled[position];
    if (!own) return;
    const [[host = ''], [path = '']] = [samplesOf(own.rule, 'host'), samplesOf(own.rule, 'path')];
    const wider = [...index.candidates(host, path, COMPARED_MAX), firstWith.get(own.texts.join()) ?? position]
      .flatMap((at) => (at < position && compiled[at]) || [])
      .filter((other) => includes(other, own));
    for (const setting of wider.length > 0 ? SETTING_NAMES : []) {
      const earlier = isWhole(own.rule, setting) && wider.find(({ rule }) => isWhole(rule, setting));
      if (earlier)
        yield `${setting} has no effect, because the rule ${earlier.rule.name} comes first and decides it.`;
    }
  };
}

/** Returns the patterns that a condition wants. */
function samplesOf(rule: Rule, name: (typeof CONDITIONS)[number]): string[] {
  const wanted = rule[name]?.filter((entry) => entry[0] !== '!') ?? [];
  return wanted.length > 0 ? wanted : [name === 'path' ? '/*' : '*'];
}

/** Whether a rule decides a setting, and not only some entries of its table. */
const isWhole = (rule: Rule, setting: SettingName): boolean =>
  setting in rule &&
  !SETTINGS[setting].belongsTo &&
  (!SETTINGS[setting].isTable || typeof rule[setting] === 'string');

/** Whether a rule redirects its own target again and again. */
export function isLoop(site: RuledSite, hosts: ReadonlySet<string>, rule: Rule): boolean {
  const { location, path } = rule;
  if (typeof location !== 'string') return false;
  const paths = listed(path ?? ['*'], urlPatternOf);
  const [host = ''] = rule.host ?? hosts;
  const [start = ''] = samplesOf(rule, 'path');
  const first = URL.parse(`http://${host}/${start.replace(/^\//, '')}`.replaceAll('*', 'x'));
  let url = first;
  for (let hop = 0; hop < LOOP; hop += 1) {
    url = url && URL.parse(withCaptures(location, capturesOf(paths.wanted, url.pathname)), url.href);
    if (!url || !covers(paths, comparablePath(url.pathname))) return false;
    if (url.host !== first?.host && !hosts.has(url.host)) return false;
    const [responder] = effectiveRulesOf(site, url.host, url.pathname).responders;
    if (responder?.name !== rule.name || responder.tests.length > 0) return false;
  }
  return true;
}
