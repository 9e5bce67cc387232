import * as v from 'valibot';
import {
  RULES_LENGTH_MAX,
  RULES_MAX,
  type Rule,
  ruleNamed,
  SITE_RULE,
} from '../../protocol/cluster/charter/rule.ts';
import { listOf, SETTING_ENTRIES, textLike } from '../../protocol/cluster/charter/rule-settings.ts';
import { invalid, readTable } from './toml-issues.ts';

export type Table = Readonly<Record<string, unknown>>;

const ruleName = v.pipe(
  textLike(
    /^[a-z][\w.-]{0,39}$/i,
    'a letter, then at most 39 letters, digits, dots, underscores and hyphens',
  ),
  v.check(
    (text) => text !== SITE_RULE,
    'this name stands for the settings on the site itself; choose another',
  ),
);
export const TRIAL = { trial: v.exactOptional(v.boolean()) };
const rule = ruleNamed(v.optional(ruleName), TRIAL);

/** The rules of a site or preset, and the settings outside them. */
export const RULES = { ...SETTING_ENTRIES, rules: v.optional(listOf(rule, RULES_MAX), []) };

/** Returns the checked rules of a table with their names, and then one rule with its `settings`, if it has any. */
export function rulesIn(table: Table, settings: readonly string[], where: string): Rule[] {
  const rules = ((table.rules ?? []) as Table[]).map((own, at) => ({ name: `rule-${at + 1}`, ...own }));
  const names = new Set<string>();
  const twice = rules.find(({ name }) => names.size === names.add(name).size);
  if (twice) throw invalid(where, `two rules have the name ${twice.name}`);
  const outside = picked(table, settings);
  if (Object.keys(outside).length > 0) {
    readTable(rule, outside, where);
    rules.push({ name: SITE_RULE, ...outside });
  }
  const text = JSON.stringify(rules);
  if (text.length > RULES_LENGTH_MAX)
    throw invalid(where, `the rules have ${text.length} characters, at most ${RULES_LENGTH_MAX}`);
  // Plain data, as the charter's document returns it.
  return JSON.parse(text);
}

export const picked = (table: Table, keys: readonly string[]): Table =>
  Object.fromEntries(Object.entries(table).filter(([key]) => keys.includes(key)));
