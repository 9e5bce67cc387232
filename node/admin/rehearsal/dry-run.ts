import type { SampledRequest } from '../../../protocol/admin/canary/sample.ts';
import { type Play, urlOf } from '../../../protocol/admin/rehearsal/known-urls.ts';
import type { Treatment } from '../../../protocol/admin/rehearsal/rule-harms.ts';
import type { RegionId, ResourceKey } from '../../../protocol/core/ids.ts';
import { locationOf, queryOf } from '../../../protocol/sites/actions.ts';
import { isAboutClient } from '../../../protocol/sites/conditions.ts';
import { deciderOf, NO_RULES } from '../../../protocol/sites/effective-rules.ts';
import { originsOf } from '../../../protocol/sites/origins.ts';
import type { Sites } from '../../../protocol/sites/sites.ts';
import { Admission, type AdmissionVerdict } from '../../http/admission/admission.ts';
import type { Client } from '../../http/admission/client.ts';
import type { Resolved } from '../../http/admission/request.ts';
import { Resolver } from '../../http/admission/resolver.ts';
import { refusalResponse } from '../../http/delivery/errors.ts';
import type { ClientSocket, OwnResponse } from '../../http/messages/messages.ts';
import { firstOf } from '../../http/semantics/fields.ts';

// Every prediction of `presage apply` sends its requests through the `Admission` that clients go through. A model of it
// would miss the next rule key that refuses requests. The dry run differs from a client's request only in these ways:
//
// - It takes nothing from a rate or a quota, and reaches neither the store nor the origin.
// - It runs at a PoP that every site allows. `entrance-harms.ts` judges the PoPs.
// - Kept requests have no credentials, so `hasAccess` and `Play.isWelcome` stand in for them.

/** Redirects after which a chain counts as a loop. Browsers follow 20. */
export const HOPS_MAX = 10;

const MISDIRECTED = 421;
const OPTIONS = { name: 'rehearsal', loopId: '0', harmlessHeaders: [] };
/** A kept request has lost the values of these headers, and admission would refuse them without one. */
const EMPTIED = /^(?:host|:authority|transfer-encoding)$/i;

/** Returns what a charter does with a request. Without `hasAccess`, a private site refuses it. */
export function treatmentOf(sites: Sites, play: Play, hasAccess = true): Treatment {
  const verdict = admit(sites, play, hasAccess);
  switch (verdict.kind) {
    case 'answered':
      return ownTreatment(verdict.response);
    case 'refused':
      return ownTreatment(refusalResponse(verdict.error, OPTIONS.name), verdict.request?.resolved);
    case 'purge':
      throw new TypeError('a dry run has no purger');
  }
  const { action, bypass, resolved } = verdict;
  const { site, effectiveRules: rules, host, key, path, verbatim } = resolved;
  if (action?.kind === 'respond') {
    const { status, rule } = action;
    return {
      site,
      rules,
      action,
      status,
      rule: rule.name,
      location: locationOf(rule, path, queryOf(verbatim)),
    };
  }
  const rule = (action?.rule ?? deciderOf(rules, 'origin'))?.name;
  const fetched = { site, rules, rule, origins: originsOf(site, rules.settings) };
  return bypass
    ? { ...fetched, ...(action && { action }), key: (host + verbatim) as ResourceKey, isBypassed: true }
    : { ...fetched, key, stored: [site.secret, key, rules.configHash] };
}

/** Whether admission refuses a request before it finds a site, although its client got something else. No rule has seen it. */
export const isUnplayable = (play: Play, { site, status = 0 }: Treatment): boolean =>
  !site && status >= 400 && status !== MISDIRECTED && status !== play.status;

const ownTreatment = ({ status, fields }: OwnResponse, resolved?: Resolved): Treatment => ({
  site: resolved?.site,
  rules: NO_RULES,
  status,
  location: firstOf(fields, 'location'),
});

function admit(sites: Sites, play: Play, hasAccess: boolean): AdmissionVerdict {
  const { method, host, target, secure, address, countryOf, raw, isWelcome } = play;
  const client: Client = {
    address,
    countryOf,
    region: '' as RegionId,
    prefixHash: '',
    isFront: false,
    isExempt: true,
  };
  const resolver = new Resolver({ site: (name) => sites.ofHost(name) });
  const admission = new Admission(OPTIONS, {
    clock: { monotonic: () => 0, now: () => 0 },
    clients: { ofConnection: () => client, behind: () => client },
    resolver: isWelcome ? { resolve: (...url) => withoutGuards(resolver.resolve(...url)) } : resolver,
    audience: { allowsSelf: () => true },
    hasAccess,
    whyNotReady: () => undefined,
  });
  const rawHeaders = ['host', host, ...raw.filter((_, at) => !EMPTIED.test(raw[at & ~1] ?? ''))];
  // A request line arrives as bytes, one for each character.
  const url = Buffer.from(target).toString('latin1');
  return admission.admit({ method, url, rawHeaders, httpVersionMajor: 1 }, {
    encrypted: secure,
  } as ClientSocket);
}

function withoutGuards(resolved: Resolved): Resolved {
  const responders = resolved.effectiveRules.responders.filter(({ tests }) => !tests.some(isAboutClient));
  return { ...resolved, effectiveRules: { ...resolved.effectiveRules, responders } };
}

/** Returns the request that follows a redirect, if that leads to one of the sites. */
export function redirected<R extends SampledRequest>(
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
