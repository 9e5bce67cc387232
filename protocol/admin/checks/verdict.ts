import type { Rule } from '../../cluster/charter/rule.ts';
import { SETTING_NAMES, type SettingName } from '../../cluster/charter/rule-settings.ts';
import {
  CAUSES,
  type CheckFinding,
  countsOf,
  type DifferenceCause,
  FINDINGS_MAX,
  NAMED_MAX,
  type RuleReport,
} from './messages.ts';
import { remedyFor } from './traits.ts';

/** Number of equal responses with which a rule has earned its place. */
export const PROOFS = 100;

export const VERDICTS = ['wrong', 'not-proven', 'early', 'outdated', 'safe'] as const;
export type ShadowVerdict = (typeof VERDICTS)[number];

export type Results = Pick<RuleReport, 'counts' | 'findings'>;

/** Settings whose effect shows in a shadow, or that change no content. */
const TESTED: readonly SettingName[] = [
  'lifetime',
  'ignore',
  'bypass',
  'key',
  'respond',
  'location',
  'compress',
  'harmlessHeaders',
  'maxLifetime',
  'stripCookies',
  'originTimeout',
];

/** Returns the settings that shadow mode cannot test, such as `rewrite`. */
export const untestedIn = (rules: readonly Rule[]): SettingName[] =>
  SETTING_NAMES.filter((name) => !TESTED.includes(name) && rules.some((rule) => name in rule));

export const byGravity = (a: CheckFinding, b: CheckFinding): number =>
  Number(b.isProblem) - Number(a.isProblem) ||
  CAUSES.indexOf(a.cause) - CAUSES.indexOf(b.cause) ||
  b.responses - a.responses;

/** Adds up the results of several PoPs for one rule. */
export function merged(all: readonly Results[]): Results {
  const groups = Map.groupBy(
    withoutChance(all.flatMap((one) => one.findings)),
    ({ cause, pattern }) => cause + pattern,
  );
  const findings = [...groups.values()].flatMap((group) => {
    const few = (list: 'parts' | 'examples') =>
      [...new Set(group.flatMap((one) => one[list]))].slice(0, NAMED_MAX);
    const responses = group.reduce((sum, one) => sum + one.responses, 0);
    // The PoP with the most evidence names the traits.
    return group[0] ? { ...group[0], responses, parts: few('parts'), examples: few('examples') } : [];
  });
  return {
    counts: countsOf((name) => all.reduce((sum, { counts }) => sum + counts[name], 0)),
    findings: findings.sort(byGravity).slice(0, FINDINGS_MAX),
  };
}

/** Where equal requests get different bodies anyway, as in an A/B test, a trait may have been blamed by chance. */
const withoutChance = (findings: readonly CheckFinding[]): CheckFinding[] =>
  findings
    .map((one): CheckFinding => {
      const isNoisy = findings.some(({ cause, pattern }) => cause === 'random' && pattern === one.pattern);
      return (one.cause === 'request' || one.cause === 'unknown') &&
        !one.isProblem &&
        isNoisy &&
        String(one.parts) === 'body'
        ? { ...one, cause: 'random', traits: [] }
        : one;
    })
    .sort(byGravity);

/** `hasGaps`: a URL that the rule would have served was never compared, or a PoP takes no part. */
export function verdictOf({ counts, findings }: Results, hasGaps: boolean): ShadowVerdict {
  const has = (...causes: DifferenceCause[]) => findings.some(({ cause }) => causes.includes(cause));
  if (has('request', 'token', 'rule')) return 'wrong';
  if (has('random', 'unknown') || hasGaps) return 'not-proven';
  if (counts.different > 0) return 'outdated';
  return counts.compared < PROOFS ? 'early' : 'safe';
}

/** Returns a rule that ends a difference, as an inline table of TOML. Without `path`, it covers the whole site. */
export function ruleAgainst({ cause, traits }: CheckFinding, path: readonly string[]): string | undefined {
  const where = path.length > 0 ? `path = ${JSON.stringify(path).replaceAll('","', '", "')}, ` : '';
  if (cause === 'request' && traits.length > 0) return `{ ${where}${remedyFor(traits)} }`;
  return where && ['request', 'token', 'random'].includes(cause) ? `{ ${where}bypass = true }` : undefined;
}

/** Completes "the responses …". */
export function describeCause({ cause, traits }: Pick<CheckFinding, 'cause' | 'traits'>): string {
  const named = traits.map((trait) => `the ${trait}`).join(' or ');
  return {
    request: `depend on ${named || "the client's address, or another part of the request"}`,
    token: 'have a token that is new each time',
    rule: 'are replaced by the rule, or lose their cookie',
    random: 'differ between equal requests, as with a token, a clock, an A/B test or content by address',
    unknown: `differ, perhaps because of ${named ? `${named}, ` : ''}the client's address or an edit`,
    time: 'were out of date',
  }[cause];
}
