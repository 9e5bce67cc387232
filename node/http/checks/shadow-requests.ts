import type { CheckLedger, Compared, RuleRecord } from '../../../protocol/admin/checks/ledger.ts';
import type { CheckCounts } from '../../../protocol/admin/checks/messages.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { type Action, actionOf } from '../../../protocol/sites/actions.ts';
import type { CompiledRule } from '../../../protocol/sites/effective-rules.ts';
import { candidateOf, shadowOfRule } from '../../../protocol/sites/shadow-rules.ts';
import { ruledRequest } from '../admission/admission.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { ResolvedRequest } from '../admission/request.ts';
import { Resolver, type ResolverDeps } from '../admission/resolver.ts';

/** A request as the rules in shadow mode would treat it. */
export interface Shadowed extends ResolvedRequest {
  readonly action: Action | undefined;
  /** The records of the rules in shadow mode that affect the request. */
  readonly records: readonly RuleRecord[];
  readonly live: Exchange;
}

/** Returns a resolver for the sites as they would be if their rules in shadow mode were live. */
export function candidateResolver(deps: ResolverDeps): Resolver {
  const site = (host: string): Site | undefined => {
    const live = deps.site(host);
    return live && candidateOf(live);
  };
  return new Resolver({ site, hostOf: (host) => deps.hostOf?.(host) });
}

/** Admits a request once more, with a `candidateResolver`. */
export function asShadowed(live: Exchange, resolver: Resolver, ledger: CheckLedger): Shadowed | undefined {
  const { site, key } = live.resolved;
  if (live.bypass === 'not-allowed') return undefined;
  const request = live.request.asReceived();
  if (site.private && !live.request.hasAuthorization) request.consumeAuthorization();
  try {
    request.resolved = resolver.resolve(request.host, request.target, request.secure);
  } catch {
    // Under these rules, the key would be too long.
    return undefined;
  }
  const { resolved } = request;
  const { effectiveRules } = resolved;
  const action = actionOf(effectiveRules, ruledRequest({ request, resolved, client: live.client }));
  request.shape(effectiveRules.settings, !action);
  const shadowRulesOf = (rules: readonly CompiledRule[]) =>
    rules.flatMap(({ written }) => shadowOfRule(site, written) ?? []);
  const names = shadowRulesOf(
    action ? [action.rule] : [...effectiveRules.sources.map(({ rule }) => rule), ...effectiveRules.limiters],
  );
  if (!action && resolved.key !== key && site.trial?.preset) names.push(site.trial.preset.name);
  // A bypass rule is evaluated together with the rule to which it makes an exception.
  if (!action && (names.length > 0 || live.action)) names.push(...shadowRulesOf(effectiveRules.bypassers));
  const records = [...new Set(names)].map((rule) => ledger.recordOf({ site: site.id, rule, isTrial: true }));
  return { request, resolved, action, records, live };
}

export const comparedOf = (
  { live }: Shadowed,
  parts: readonly string[] = [],
  traits: readonly string[] = [],
): Compared => ({
  target: live.resolved.verbatim.slice(0, 512),
  network: live.client.prefixHash,
  parts,
  traits,
});

export function count({ records }: Shadowed, amounts: Partial<CheckCounts>): void {
  for (const { counts } of records)
    for (const [name, amount] of Object.entries(amounts)) counts[name as keyof CheckCounts] += amount;
}
