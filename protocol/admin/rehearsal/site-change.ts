import type { Site } from '../../cluster/charter/charter.ts';
import { CONDITIONS, type Rule } from '../../cluster/charter/rule.ts';
import { rulesOf } from '../../sites/effective-rules.ts';

/** The name of a rule without one changes with its position. */
const contentOf = ({ name: _, ...rule }: Rule): string => JSON.stringify(rule);
const identityOf = ({ name, path }: Rule): string => (/^rule-\d+$/.test(name) ? `${path}` : name);

/** Two versions of a site, and what has become of each rule. */
export class SiteChange {
  readonly old: Site;
  readonly next: Site;
  /** The rules that only `old` has, and those that only `next` has. An edited rule is in both. */
  readonly removed: readonly Rule[];
  readonly added: readonly Rule[];
  /** Names of the edited rules that have lost a condition or an exception, and so apply to requests that they do not name. */
  readonly loosened: ReadonlySet<string>;

  constructor(old: Site, next: Site) {
    this.old = old;
    this.next = next;
    const onlyIn = (site: Site, other: Site) => {
      const known = new Set(rulesOf(other).map(contentOf));
      return rulesOf(site).filter((rule) => !known.has(contentOf(rule)));
    };
    [this.removed, this.added] = [onlyIn(old, next), onlyIn(next, old)];
    const earlier = new Map(this.removed.map((rule) => [identityOf(rule), rule]));
    const loosened = this.added.filter((rule) => isLooser(rule, earlier.get(identityOf(rule))));
    this.loosened = new Set(loosened.map(({ name }) => name));
  }

  /** Whether the change itself names the requests to which a rule of `next` newly applies. */
  states(rule: string): boolean {
    return !this.loosened.has(rule) && this.added.some(({ name }) => name === rule);
  }
}

const isLooser = (rule: Rule, earlier: Rule | undefined): boolean =>
  CONDITIONS.some((condition) => {
    const entries = new Set(rule[condition]);
    return earlier?.[condition]?.some(
      (entry) => entries.size === 0 || (entry[0] === '!' && !entries.has(entry)),
    );
  });
