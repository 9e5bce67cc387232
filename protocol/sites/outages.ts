import { type RuledSite, rulesOf } from './effective-rules.ts';

/** The default of `http.staleIfError`. */
export const STALE_IF_ERROR_HOURS = 24;

export const OUTAGE_ADVICE = `To serve the expired responses of all paths while the origin fails, give the site \`staleIfError = "${STALE_IF_ERROR_HOURS}h"\`, unless it has links that expire.`;

/** Whether the operator or a preset has chosen what all paths of a site serve while its origin fails. */
export const plansForOutages = (site: RuledSite, http: { readonly setsStaleIfError?: boolean }): boolean =>
  http.setsStaleIfError === true || rulesOf(site).some((rule) => 'staleIfError' in rule && !rule.path);
