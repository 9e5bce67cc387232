import type { Site } from '../../../protocol/charter/charter.ts';
import { memoized } from '../../../protocol/memoized.ts';
import type { Replica } from '../../../protocol/replica.ts';
import { hostName, isSigned } from '../../../protocol/sites/key.ts';
import { rulingOf } from '../../../protocol/sites/ruling.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { OWN_NETWORK } from '../origins/origin.ts';
import { forwarded } from '../proxy/origin-request.ts';
import { Directives } from '../semantics/directives.ts';
import { type Fields, linesOf } from '../semantics/fields.ts';
import { crossOriginOf, FACTS } from '../semantics/variants.ts';
import { COMMON_ENCODINGS, canonicalEncodings, type RequestLines, SCHEME_FIELD } from '../semantics/vary.ts';
import type { Asked } from './fill.ts';

/** Fields for content negotiation that select the variant for current browsers. */
export const commonFields = (isHttps: boolean): Fields => [
  [SCHEME_FIELD, isHttps ? 'https' : 'http'],
  ['accept', '*/*'],
  ['accept-encoding', COMMON_ENCODINGS],
];
/** Fields by which an origin can tell the requests that no client has sent. */
const USER_AGENT = ['user-agent', 'Presage'] as const;
const PURPOSE = ['sec-purpose', 'prefetch'] as const;
/** One field of a variant key that may be sent without a client, because it identifies none. */
const NEGOTIATED = /(accept|accept-encoding|accept-language|origin|x-forwarded-proto)\n(?:-|=([ -~]*))\n/gy;

/** Whether a request without a client can select a variant. */
export const isSelectable = memoized((variant) => variant.replace(NEGOTIATED, '') === '');

/** Returns request fields that select a variant, or `undefined` if it depends on a field such as Cookie. */
export function fieldsSelecting(variant: string): Fields | undefined {
  if (!isSelectable(variant)) return undefined;
  // Without Accept-Encoding, the origin sends a body that suits the same clients as a stored one without Vary.
  const fields = new Map(commonFields(false).filter(([name]) => name !== 'accept-encoding'));
  for (const [, name = '', value] of variant.matchAll(NEGOTIATED)) {
    if (value === undefined) fields.delete(name);
    else fields.set(name, name === 'accept-encoding' ? value || 'identity' : value);
  }
  return [...fields];
}

/** Returns a client's own request. */
export function clientRequest(context: EdgeContext, exchange: Exchange): Asked {
  const { request, resolved, permit } = exchange;
  const { hasAuthorization, needsConsent, directives, lines, path, isRestored } = request;
  return {
    resolved,
    path,
    lines,
    headers: forwarded(context, exchange, true),
    requester: permit,
    hasAuthorization,
    needsConsent,
    directives,
    isBackground: false,
    isRestored,
    uncollapsed: hasAuthorization || directives.has('no-store'),
  };
}

/** Returns a client's request with the cookies and parameters that the rules remove. It still selects the same variant. */
export function unchangedRequest(context: EdgeContext, exchange: Exchange): Asked {
  const { request, resolved } = exchange;
  const asked = clientRequest(context, exchange);
  if (!request.isReduced) return asked;
  const { allCookies } = request;
  const headers = forwarded(context, exchange, true, true).filter(([name]) => name !== 'cookie');
  if (allCookies !== '') headers.push(['cookie', allCookies]);
  return {
    ...asked,
    path: resolved.site.private ? asked.path : resolved.verbatim,
    headers,
    isRestored: true,
  };
}

/** The headers of a client that a made-up request may repeat, because they identify nobody. */
const GUEST_FIELDS = ['accept', 'accept-encoding', 'accept-language', 'origin', SCHEME_FIELD];

/** Whether `guestFields` select the same variant as the request, under these names in Vary. */
export const isGuestVariant = (names: readonly string[], lines: RequestLines): boolean =>
  names.every((name) => GUEST_FIELDS.includes(name) || (name !== 'user-agent' && lines(name).length === 0));

export const guestFields = (lines: RequestLines): Fields =>
  GUEST_FIELDS.filter((name) => lines(name).length > 0).map((name) => [
    name,
    name === 'accept-encoding' ? canonicalEncodings(lines(name)) || 'identity' : lines(name).join(', '),
  ]);

/** Returns a made-up request for the response that a client would get without its cookies. */
export const guestRequest = ({ via }: EdgeContext, { request, resolved, permit }: Exchange): Asked => ({
  ...backgroundRequest(via, resolved.site, resolved, guestFields(request.lines)),
  requester: permit,
  isForMember: true,
});

/** Returns a request without the signal of its client, so that its fill outlives the client. */
export const detached = (asked: Asked, network = asked.requester.network): Asked => ({
  ...asked,
  requester: { network },
});

/** Returns the URL of a canonical key. */
export function resolvedKey(site: Site, { key, key16 }: Pick<Replica, 'key' | 'key16'>): Resolved {
  const slash = key.indexOf('/');
  const host = key.slice(0, slash);
  const path = key.slice(slash);
  const ruling = rulingOf(site, host, path);
  return {
    site,
    ruling,
    host,
    name: hostName(host),
    key,
    key16,
    path,
    spelled: path,
    verbatim: path,
    hasQuery: path.includes('?'),
    signed: isSigned(key),
  };
}

/** Returns a request that no client has sent. `isAwaited`: a client of a peer may wait. */
export function backgroundRequest(
  via: string,
  site: Site,
  name: Pick<Replica, 'key' | 'key16'>,
  selecting: Fields,
  isAwaited = false,
): Asked {
  const resolved = resolvedKey(site, name);
  const { host, path, ruling } = resolved;
  const { requestHeaders = {} } = ruling.settings;
  // As for clients, a header that a rule replaces selects no variant.
  const fields: Fields = [...selecting, USER_AGENT, ...(isAwaited ? [] : [PURPOSE])].filter(
    ([name]) => name === SCHEME_FIELD || !Object.hasOwn(requestHeaders, name),
  );
  const lines: RequestLines = (name) =>
    name === FACTS.crossOrigin ? crossOriginOf(lines, host) : linesOf(fields, name);
  return {
    resolved,
    path,
    lines,
    headers: [...fields, ['via', via], ['x-forwarded-host', host]],
    isBackground: true,
    requester: { network: OWN_NETWORK },
    hasAuthorization: false,
    needsConsent: false,
    directives: Directives.NONE,
    uncollapsed: false,
  };
}
