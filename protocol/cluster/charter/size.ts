import type { Charter } from './charter.ts';
import { CONDITIONS, type Rule } from './rule.ts';

/** Maximum size of an encoded charter. */
export const CHARTER_BYTES = 8 << 20;
/** Maximum size of a charter that releases up to 0.2.0 can read. */
export const SMALL_CHARTER_BYTES = 512 * 1024;
/** Maximum number of host names of a site, and of client networks in a charter. */
export const HOSTS_MAX = 20_000;
export const NETWORKS_MAX = 100_000;

/** The feature of a charter that exceeds the limits of 0.2.0. It is not encoded, but follows from the content. */
export const LARGE = 'large';

/** Whether a charter whose encoding has `bytes` needs the feature `LARGE`. */
export function isLarge({ sites, networks }: Charter, bytes: number): boolean {
  const isLong = (rule: Rule) => CONDITIONS.some((name) => (rule[name]?.length ?? 0) > 256);
  const areMany = (rules: readonly Rule[]) =>
    rules.length > 65 || rules.some(isLong) || JSON.stringify(rules).length > 128 * 1024;
  return (
    bytes > SMALL_CHARTER_BYTES ||
    networks.length > 8192 ||
    sites.some(({ hosts, rules = [] }) => hosts.length > 256 || areMany(rules))
  );
}
