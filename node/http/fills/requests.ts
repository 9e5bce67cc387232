import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { key16Of } from '../../../protocol/core/ids.ts';
import { memoized } from '../../../protocol/core/memoized.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import type { Stripped } from '../../../protocol/replication/parent-messages.ts';
import { effectiveRulesOf } from '../../../protocol/sites/effective-rules.ts';
import { presetOf } from '../../../protocol/sites/folders.ts';
import { hostName, isSigned } from '../../../protocol/sites/key.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { OWN_NETWORK } from '../origins/origin.ts';
import { forwarded } from '../proxy/origin-request.ts';
import { hasUnkeyedCookies } from '../semantics/cache-policy.ts';
import { BROWSER, PRODUCT } from '../semantics/client-headers.ts';
import { type Fields, linesOf, withoutFields } from '../semantics/fields.ts';
import { type LoopNames, loopField } from '../semantics/loops.ts';
import { ADDRESS_FIELD, CREDENTIALS } from '../semantics/request-fields.ts';
import { crossOriginOf, FACTS, nameOf, unkeyedNames } from '../semantics/variants.ts';
import { COMMON_ENCODINGS, type RequestLines, SCHEME_FIELD } from '../semantics/vary.ts';
import type { FillRequest, PersonalRequest, SharedRequest, UpstreamRequest } from './fill.ts';

/** Fields for content negotiation that select the variant for current browsers. */
export const commonFields = (isHttps: boolean): Fields => [
  [SCHEME_FIELD, isHttps ? 'https' : 'http'],
  ['accept', '*/*'],
  ['accept-encoding', COMMON_ENCODINGS],
];
/**
 * The client that Presage states in background requests: an address for documentation (RFC 5737), which is in no allow
 * list. Without one, the origin would check the address of the PoP, and outsiders would get what only its network may
 * see.
 */
const OWN_ADDRESS = '198.51.100.1';
export const ownAddressOf = (site: Site): string | false => site.ownAddress ?? OWN_ADDRESS;
/** One field of a variant key that may be sent without a client, because it identifies none. */
const NEGOTIATED = /(accept|accept-encoding|accept-language|origin|x-forwarded-proto)\n(?:-|=([ -~]*))\n/gy;

const PERSONAL_FACTS = new Set<string>([FACTS.unknown, FACTS.token, FACTS.presetCookies]);

/** Whether a request without a client can select a variant. */
export const isSelectable = memoized((variant) => variant.replace(NEGOTIATED, '') === '');

/**
 * Returns request fields that select a variant, or `undefined` if it depends on a field such as Cookie. Keeps those of the
 * `repeated` fields that the variant does not decide.
 */
export function fieldsSelecting(variant: string, repeated: Fields = []): Fields | undefined {
  if (!isSelectable(variant)) return undefined;
  // Omit Accept-Encoding by default, so that the body suits the same clients as a stored one without Vary.
  const fields = new Map([...withoutFields(commonFields(false), 'accept-encoding'), ...repeated]);
  for (const [, name = '', value] of variant.matchAll(NEGOTIATED)) {
    if (value === undefined) fields.delete(name);
    else fields.set(name, name === 'accept-encoding' ? value || 'identity' : value);
  }
  return [...fields];
}

/** Returns a client's request without any personal header. The callers in `misses/crossings.ts` decide whether to send it. */
export function sharedRequest(context: EdgeContext, exchange: Exchange, stripped?: Stripped): SharedRequest {
  const { request, resolved, permit, child } = exchange;
  const isAuthorized = request.lane === 'authorized';
  const unknown = isAuthorized ? [] : request.lines(FACTS.unknown).map(nameOf);
  const isHidden = (name: string) => CREDENTIALS.has(name) || unknown.includes(name);
  // Drop Via, or the proxy of one client could turn off the origin's compression for all.
  const fields = withoutFields(forwarded(context, exchange, true), 'via');
  const isPersonal = request.lane === 'personal';
  return {
    lane: isAuthorized ? 'authorized' : resolved.signed ? 'signed' : 'anonymous',
    resolved,
    path: request.hasAuthorization || request.isRestored || isHidden(':path') ? resolved.path : request.path,
    lines: isPersonal
      ? (name) => (isHidden(name) || PERSONAL_FACTS.has(name) ? [] : request.lines(name))
      : request.lines,
    headers: request.lane === 'anonymous' ? fields : fields.filter(([name]) => !isHidden(name)),
    credentials: isAuthorized ? fields.filter(([name]) => CREDENTIALS.has(name)) : [],
    requester: permit,
    stripped,
    isBackground: child?.isBackground ?? false,
    isForChild: child !== undefined,
    uncollapsed: false,
  };
}

/** Returns a client's own request, as the rules shape it. */
export function clientRequest(context: EdgeContext, exchange: Exchange): PersonalRequest {
  const { request, resolved, permit } = exchange;
  const { hasAuthorization, needsForwardAuth, directives, lines, path, isRestored } = request;
  return {
    lane: 'personal',
    resolved,
    path,
    lines,
    headers: forwarded(context, exchange, true),
    requester: permit,
    hasAuthorization,
    needsForwardAuth,
    directives,
    isRestored,
  };
}

/** Returns a client's request with the cookies and parameters that the rules remove. It still selects the same variant. */
export function unchangedRequest(context: EdgeContext, exchange: Exchange): PersonalRequest {
  const { request, resolved } = exchange;
  const outgoing = clientRequest(context, exchange);
  if (!request.isReduced) return outgoing;
  const { allCookies } = request;
  const headers = forwarded(context, exchange, true, true).filter(([name]) => name !== 'cookie');
  if (allCookies !== '') headers.push(['cookie', allCookies]);
  return {
    ...outgoing,
    path: resolved.site.private ? outgoing.path : resolved.verbatim,
    headers,
    isRestored: true,
  };
}

/** Returns a request for a common response: without the unknown headers that its Vary does not name, and canonical. */
export function withoutUnkeyed<Request extends UpstreamRequest>(request: Request, response: Fields): Request {
  const unkeyed = new Set(unkeyedNames(request.lines, { headers: response }));
  const keyed = request.lines(FACTS.unknown).filter((line) => !unkeyed.has(nameOf(line)));
  return {
    ...request,
    path: unkeyed.has(':path') ? request.resolved.path : request.path,
    headers: request.headers.filter(([name]) => !unkeyed.has(name)),
    lines: (name) => (name === FACTS.unknown ? keyed : unkeyed.has(name) ? [] : request.lines(name)),
  };
}

/** Returns a request without the cookies that would keep its response from the store, under these names in Vary. */
export function withoutCookies(request: PersonalRequest, names: readonly string[] = []): PersonalRequest {
  if (request.resolved.effectiveRules.settings.key?.cookies || !hasUnkeyedCookies(request, names))
    return request;
  return {
    ...request,
    headers: request.headers.filter(([name]) => name !== 'cookie'),
    lines: (name) => (name === 'cookie' ? [] : request.lines(name)),
  };
}

/** Returns a request without the signal of its client, so that its fill outlives the client. */
export const detached = <Request extends UpstreamRequest>(
  outgoing: Request,
  network = outgoing.requester.network,
): Request => ({
  ...outgoing,
  requester: { network },
});

/** A canonical key, with its hash if the caller has that already. */
type KeyName = Pick<Replica, 'key'> & Partial<Pick<Replica, 'key16'>>;

/** Returns the URL of a canonical key. */
export function resolvedKey(site: Site, { key, key16 = key16Of(key, site.secret) }: KeyName): Resolved {
  const slash = key.indexOf('/');
  const host = key.slice(0, slash);
  const path = key.slice(slash);
  const effectiveRules = effectiveRulesOf(site, host, path);
  return {
    site,
    effectiveRules,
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

/** Returns a request without a client for the variant of a replica, or `undefined` if only a client can select it. */
export function repeatedRequest(
  { options, repeated }: EdgeContext,
  site: Site,
  replica: Pick<Replica, 'key' | 'key16' | 'variant' | 'clientHeaders'>,
  occasion?: Occasion,
): SharedRequest | undefined {
  const fields = fieldsSelecting(
    replica.variant,
    repeated.fieldsFor(site, replica.key, replica.clientHeaders),
  );
  return fields && backgroundRequest(options, site, replica, fields, occasion);
}

/**
 * Replaces the headers that a replication has taken from the usual clients of its site with those of a response for
 * its own URL, whose readers may have another language.
 */
export function likeClientsOf(
  context: EdgeContext,
  request: FillRequest,
  model: Pick<Replica, 'variant' | 'clientHeaders'> | undefined,
): FillRequest {
  const { replication, resolved, headers } = request;
  const isGuess = replication && replication.clientHeaders === undefined && !replication.fields;
  if (!isGuess || model?.clientHeaders === undefined || !isSelectable(model.variant)) return request;
  const { site, key } = resolved;
  // Keep the fields that select the variant, so that it stays the one that the replication has chosen.
  const isKept = ([name]: Fields[number]) =>
    [SCHEME_FIELD, 'accept-encoding', 'origin'].includes(name) || model.variant.split('\n').includes(name);
  const known = context.repeated.fieldsFor(site, key, model.clientHeaders).filter((field) => !isKept(field));
  const fields: Fields = [['accept', '*/*'], ...known, ...headers.filter(isKept)];
  const own = backgroundRequest(context.options, site, resolved, fields, {
    isNamed: replication.isAnnounced === true,
  });
  return { ...request, headers: own.headers, lines: own.lines };
}

/** Options of a background request. */
export interface Occasion {
  /** Whether the operator has named the URL. Without a preset, the request then states no address, so the origin sees that of the PoP. */
  readonly isNamed?: boolean;
  /** Whether a client of a peer may wait. */
  readonly isAwaited?: boolean;
}

/** Returns a request that no client has sent. Of fields with the same name, the last one counts. */
export function backgroundRequest(
  options: LoopNames,
  site: Site,
  name: KeyName,
  selecting: Fields,
  { isAwaited = false, isNamed = false }: Occasion = {},
): SharedRequest {
  const resolved = resolvedKey(site, name);
  const { host, path, effectiveRules } = resolved;
  const { requestHeaders = {}, clientAddress = true, cors } = effectiveRules.settings;
  // A preset shares what this request brings, so nothing in it may be on an allow list.
  const isOutsider = presetOf(site, effectiveRules.settings) !== undefined;
  const address = clientAddress === true && (isOutsider || !isNamed) && ownAddressOf(site);
  const own = new Map(selecting);
  if (isOutsider) own.set('user-agent', own.get('user-agent')?.startsWith(BROWSER) ? BROWSER : '');
  if (isOutsider && own.has('referer')) own.set('referer', `${own.get(SCHEME_FIELD) ?? 'http'}://${host}/`);
  own.set('user-agent', `${own.get('user-agent') ?? ''} ${PRODUCT}`.trimStart());
  if (!isAwaited) own.set('sec-purpose', 'prefetch');
  if (address) own.set(ADDRESS_FIELD, address);
  // As for clients, a header that a rule replaces selects no variant.
  const fields: Fields = [...own].filter(
    ([name]) => name === SCHEME_FIELD || !Object.hasOwn(requestHeaders, name),
  );
  const lines: RequestLines = (name) =>
    name === FACTS.crossOrigin && !cors ? crossOriginOf(lines, host) : linesOf(fields, name);
  return {
    resolved,
    path,
    lines,
    headers: [...fields, loopField(options), ['x-forwarded-host', host]],
    isBackground: true,
    requester: { network: OWN_NETWORK },
    lane: resolved.signed ? 'signed' : 'anonymous',
    credentials: [],
    uncollapsed: false,
  };
}
