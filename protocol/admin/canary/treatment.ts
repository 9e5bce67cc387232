import type { Site } from '../../cluster/charter/charter.ts';
import type { ResourceKey } from '../../core/ids.ts';
import { type Action, actionOf, locationOf, queryOf } from '../../sites/actions.ts';
import { isAboutClient } from '../../sites/conditions.ts';
import { deciderOf, type EffectiveRules, effectiveRulesOf, NO_RULES } from '../../sites/effective-rules.ts';
import { canonicalHost, hostName, requestedTarget } from '../../sites/key.ts';
import { keyingOf } from '../../sites/keying.ts';
import { originsOf } from '../../sites/origins.ts';
import type { Sites } from '../../sites/sites.ts';
import type { SampledRequest } from './sample.ts';

/** Redirects after which a chain counts as a loop. Browsers follow 20. */
export const HOPS_MAX = 10;

/** What a charter does with a request. */
export interface Treatment {
  readonly site: Site | undefined;
  readonly rules: EffectiveRules;
  readonly action?: Action;
  /** Set if the PoP responds itself. */
  readonly status?: number;
  readonly location?: string | undefined;
  /** The rule that responds or bypasses, or else the one that chooses the origin. */
  readonly rule?: string | undefined;
  readonly isBypassed?: boolean;
  /** These two are set if the response comes from the origin. A bypass has the whole query in its key. */
  readonly origins?: readonly string[];
  readonly key?: ResourceKey;
  /** Equal for two charters if they can use the same stored response. */
  readonly stored?: readonly unknown[];
}

export type ClientRequest = Omit<SampledRequest, 'status' | 'isCacheable' | 'weight'> & {
  /** Whether it stands for a client that passes all guards. */
  readonly isWelcome?: boolean;
};

/** Throws `HTTP_*` for a malformed request. */
export function treatmentOf(sites: Sites, request: ClientRequest): Treatment {
  const host = canonicalHost(request.host, request.secure ? 443 : 80);
  const name = hostName(host);
  const site = sites.ofHost(name);
  if (!site) return { site, rules: NO_RULES, status: 421 };
  if (site.httpsRedirect && !request.secure)
    return { site, rules: NO_RULES, status: 301, location: `https://${name}${request.target}` };
  const { key, path, verbatim } = requestedTarget(host, request.target, keyingOf(site));
  const rules = effectiveRulesOf(site, name, path);
  const query = queryOf(verbatim);
  const responders = request.isWelcome
    ? rules.responders.filter(({ tests }) => !tests.some(isAboutClient))
    : rules.responders;
  const action = actionOf({ ...rules, responders }, { ...request, query });
  if (action?.kind === 'respond') {
    const { status, rule } = action;
    return { site, rules, action, status, rule: rule.name, location: locationOf(rule, path, query) };
  }
  const fetched = { site, rules, origins: originsOf(site, rules.settings) };
  return action
    ? { ...fetched, key: (host + verbatim) as ResourceKey, action, isBypassed: true, rule: action.rule.name }
    : {
        ...fetched,
        key,
        rule: deciderOf(rules, 'origin')?.name,
        stored: [site.secret, key, rules.configHash],
      };
}

export const urlOf = ({ secure, host, target }: ClientRequest): string =>
  `${secure ? 'https' : 'http'}://${host}${target}`;

/** Returns the request that follows a redirect, if that leads to one of the sites. */
export function redirected<R extends ClientRequest>(
  sites: Sites,
  request: R,
  location: string | undefined,
): R | undefined {
  const base = urlOf(request);
  const url = location === undefined ? null : URL.parse(location, base);
  // A site for all hosts does not mean that every host leads here.
  if (!url || !(url.hostname === URL.parse(base)?.hostname || sites.ofHost(url.hostname, true)))
    return undefined;
  return { ...request, host: url.host, target: url.pathname + url.search, secure: url.protocol === 'https:' };
}
