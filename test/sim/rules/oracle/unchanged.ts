import type { Arrival, Exchange } from '../history.ts';
import type { Evidence, Rule } from './evidence.ts';
import { accepts, isPlain, unknownHeadersOf } from './http.ts';

/** Headers that a proxy adds. */
const OF_PROXY = ['via', 'cdn-loop', 'x-forwarded-for', 'x-forwarded-host', 'x-forwarded-proto'];
/** Headers that a cache chooses itself while it hopes for a response that it can store. */
const OF_CACHE = ['accept-encoding', 'if-none-match', 'if-modified-since'];

/** A request whose response is only passed on reaches the origin as it came. */
export const unchanged: Rule = function* (evidence) {
  for (const arrival of evidence.history.arrivals) {
    const exchange = evidence.causeOf(arrival);
    if (!exchange || evidence.isShadowFill(arrival)) continue;
    if (evidence.lacksCookies(arrival)) {
      const what = whyCookiesWereDue(exchange, arrival, evidence);
      if (what) yield { what, exchange };
      continue;
    }
    if (evidence.isStorable({ ...exchange, response: evidence.expected(exchange, arrival.at) })) continue;
    const changed = changedPart(exchange, arrival, evidence);
    if (changed) yield { what: `the origin did not get the client's ${changed}`, exchange };
  }
};

/** Only a storable response for the very URL is a reason to try a request without its cookies. Similar URLs are none. */
function whyCookiesWereDue(
  { request, address }: Exchange,
  arrival: Arrival,
  evidence: Evidence,
): string | undefined {
  const hasReason = evidence
    .arrivalsFor(arrival.resource)
    .some((one) => one.answeredAt <= arrival.sentAt && evidence.isStorable(one));
  if (!hasReason) return 'a request lost its cookies, although its URL had no storable response';
  if (!isPlain(request) || unknownHeadersOf(request).length > 0)
    return 'a request lost its cookies, although it may have other credentials';
  return arrival.request.headers['x-forwarded-for'] === address
    ? undefined
    : 'a request lost its address with its cookies';
}

function changedPart(
  exchange: Exchange,
  { request: arrived }: Arrival,
  evidence: Evidence,
): string | undefined {
  const sent = exchange.request;
  if (arrived.method !== sent.method) return 'method';
  // Parameters are removed only in the hope of a response that can be shared.
  const lessons = evidence
    .lessonsFor(exchange)
    .filter((one) => evidence.intended(one).target === arrived.target);
  const isHopeless = lessons.length > 0;
  if (arrived.target !== sent.target && (isHopeless || arrived.target !== evidence.intended(exchange).target))
    return 'target';
  if (arrived.body !== sent.body) return 'body';
  const free = isPlain(sent) ? [...OF_PROXY, ...OF_CACHE] : OF_PROXY;
  const header = Object.keys({ ...sent.headers, ...arrived.headers }).find(
    (name) => !free.includes(name) && arrived.headers[name] !== sent.headers[name],
  );
  if (header) return header;
  const isWidened = ['gzip', 'br'].some((coding) => accepts(arrived, coding) && !accepts(sent, coding));
  if (isWidened) return 'accept-encoding';
  const address = arrived.headers['x-forwarded-for'];
  return address !== exchange.address ? 'address' : undefined;
}
