import type { ClientResponse } from '../../world/client.ts';
import type { Arrival, Exchange, Request, Response } from '../history.ts';
import { SHELTERED_PREFIX } from '../settings.ts';
import { deadlineOf, type Evidence, isSharedDespiteCookies, type Rule, TRAVEL_MS } from './evidence.ts';
import { accepts, differenceFrom, hasDirective, isPlain, staleMs, unknownHeadersOf, varyOf } from './http.ts';

/** A client gets what the origin would have given it, or what the table of sharing allows. That is less than `reference.ts` excuses. */
export const own: Rule = function* (evidence) {
  for (const exchange of evidence.history.exchanges) {
    const { received } = exchange;
    const source = evidence.sourceOf(exchange);
    // Whole and Reached judge the others.
    if (!received?.whole || !source) continue;
    if (received.status === evidence.history.settings.outage.status && evidence.meetsOutage(exchange))
      continue;
    // A client may get the response to its request without cookies only if anybody may.
    const isOwn = evidence.causeOf(source) === exchange && !evidence.lacksCookies(source);
    const what =
      whyWrongContent(exchange, received, source, evidence) ??
      whyWrongCookie(received, evidence.expected(exchange, source.at), isOwn) ??
      (isOwn ? undefined : whyNotReusable(exchange, source, evidence));
    if (what) yield { what, exchange };
  }
};

function whyWrongContent(
  exchange: Exchange,
  received: ClientResponse,
  source: Arrival,
  evidence: Evidence,
): string | undefined {
  const { request, resource } = exchange;
  if (!accepts(request, received.headers.get('content-encoding') ?? 'identity'))
    return 'a client got a coding that it does not accept';
  const difference = differenceFrom(evidence.expected(exchange, source.at), request, received);
  if (!difference || repeatsUsualRequest(source, exchange, evidence)) return undefined;
  // What Presage has fetched on its own is no excuse: some client must have been due this response.
  const isShared = evidence.exchangesFor(resource).some((other) => {
    if (other === exchange || other.startedAt > exchange.endedAt) return false;
    const response = evidence.expected(other, source.at);
    return (
      evidence.isStorable({ request: other.request, response }) &&
      mayShare(withoutIdleHeaders(other, source.at, evidence), response, evidence.intended(exchange)) &&
      !differenceFrom(response, request, received)
    );
  });
  return isShared && difference !== 'location'
    ? undefined
    : `a client got another ${difference} than the origin would have given it`;
}

/**
 * Whether a PoP without a client for a resource has copied it with the headers of its other clients, and the origin has
 * chosen the language by them without saying so in Vary.
 */
function repeatsUsualRequest(source: Arrival, { request, resource }: Exchange, evidence: Evidence): boolean {
  const { pop, at, response } = source;
  const isEarlier = (one: Exchange) => one.pop === pop && one.startedAt < at;
  const { 'accept-language': language, 'user-agent': agent } = source.request.headers;
  return (
    !evidence.causeOf(source) &&
    language !== request.headers['accept-language'] &&
    response?.status === 200 &&
    !varyOf(response).includes('accept-language') &&
    !evidence.exchangesFor(resource).some(isEarlier) &&
    evidence.history.exchanges
      .filter(isEarlier)
      .some(
        ({ request: { headers } }) =>
          headers['accept-language'] === language && agent === `${headers['user-agent']} Presage`,
      )
  );
}

/** Returns a client's request without its unknown headers if they change nothing, which Presage may have tested. */
function withoutIdleHeaders(exchange: Exchange, now: number, evidence: Evidence): Request {
  const request = evidence.intended(exchange);
  const unknown = unknownHeadersOf(request);
  if (unknown.length === 0) return request;
  const headers = Object.fromEntries(
    Object.entries(request.headers).filter(([name]) => !unknown.includes(name)),
  );
  const [full, bare] = [evidence.expected(exchange, now), evidence.expected(exchange, now, headers)];
  return full.status === bare.status && full.body.equals(bare.body) ? { ...request, headers } : request;
}

/** Whether a storable response to `first` may be given to `second`. Headers that no cache knows count as if Vary named them. */
function mayShare(first: Request, response: Response, second: Request): boolean {
  // Brackets and their escapes are one URL, unless the origin answers one of them with an error or a redirect.
  const urlOf = ({ target }: Request) =>
    response.status < 300 ? target.replaceAll('%5B', '[').replaceAll('%5D', ']') : target;
  if (!isPlain(second) || urlOf(first) !== urlOf(second)) return false;
  // No two clients have the same address.
  const agrees = (name: string) => name !== 'x-forwarded-for' && first.headers[name] === second.headers[name];
  // A success for everybody suits a client with further headers, but an error or a redirect could lock it out.
  const unknown = [first, ...(response.status < 300 ? [] : [second])].flatMap(unknownHeadersOf);
  const reflected = response.headers['access-control-allow-origin'] === undefined ? [] : ['origin'];
  return [...varyOf(response), ...unknown, ...reflected].every(agrees);
}

function whyWrongCookie(received: ClientResponse, expected: Response, isOwn: boolean): string | undefined {
  const cookie = received.headers.get('set-cookie');
  if (cookie === expected.headers['set-cookie']) return undefined;
  if (cookie !== undefined) return 'a client got a cookie that was not meant for it';
  return isOwn ? 'a client did not get the cookie that its request caused' : undefined;
}

function whyNotReusable(exchange: Exchange, source: Arrival, evidence: Evidence): string | undefined {
  const { request, response } = source;
  if (!response || !evidence.isStorable(source))
    return 'a client got an unstorable response to another request';
  const { cookie } = request.headers;
  const isOnTrust =
    cookie !== undefined && cookie !== exchange.request.headers.cookie && !isSharedDespiteCookies(source);
  if (isOnTrust) return 'a client got a response that was fetched with the cookies of another';
  const isOutdated = evidence
    .changesOf(exchange.resource)
    .some((change) => source.at < change.at && deadlineOf(change, exchange.pop) <= exchange.startedAt);
  if (isOutdated) return 'a client got a response from before a write or a purge';
  const isCovered = request.target.startsWith(SHELTERED_PREFIX) || staleMs(response, 'if-error') > 0;
  if (isCovered && evidence.meetsOutage(exchange) && !hasDirective(response, 'must-revalidate'))
    return undefined;
  const expiry = source.answeredAt + evidence.lifetimeOf(source) + staleMs(response, 'while-revalidate');
  return exchange.startedAt > expiry + TRAVEL_MS ? 'a client got a response that had expired' : undefined;
}
