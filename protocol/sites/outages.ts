import { NO_ORIGIN } from '../cluster/charter/folder.ts';
import type { Rule } from '../cluster/charter/rule.ts';
import { type RuledSite, rulesOf } from './effective-rules.ts';

/** The default of `http.staleIfError`. */
export const STALE_IF_ERROR_HOURS = 24;

export const OUTAGE_ADVICE = `To serve the expired responses of all paths while the origin fails, give the site \`staleIfError = "${STALE_IF_ERROR_HOURS}h"\`, unless it has links that expire.`;

/** Whether the operator or a preset has chosen what all paths of a site serve while its origin fails. */
export function plansForOutages(site: RuledSite, http: { readonly setsStaleIfError?: boolean }): boolean {
  const plans = (rules: readonly Pick<Rule, 'path' | 'staleIfError'>[]) =>
    rules.some((rule) => 'staleIfError' in rule && !rule.path);
  return (
    http.setsStaleIfError === true ||
    plans(rulesOf(site)) ||
    (site.origin === NO_ORIGIN &&
      (site.folders ?? []).every(({ settings, preset }) => plans([settings, ...(preset?.rules ?? [])])))
  );
}
