import { type Rule, TRAVEL_MS } from './evidence.ts';
import { isSafe } from './http.ts';

/** The default of `http.collapseTimeout`, and the way to another PoP that fetches, virtual ms. */
const HELD_MS = 5_000 + TRAVEL_MS;

/**
 * Each client gets a response of the origin, unless its connection broke, or Presage has refused the request aloud.
 * Sockets, name lookups and timeouts are below the simulated origin client, and have their own tests.
 */
export const reached: Rule = function* (evidence) {
  for (const exchange of evidence.history.exchanges) {
    const { request, received } = exchange;
    if (!received) yield { what: 'a client got no response', exchange };
    if (
      exchange.resource.eventMs &&
      evidence.arrivalsOf(exchange).every(({ sentAt }) => sentAt > exchange.startedAt + HELD_MS)
    )
      yield { what: 'a long poll was held back, so that it could miss an event', exchange };
    if (!received?.whole || exchange.resource.isClosed || evidence.sourceOf(exchange)) continue;
    // A 304 need not repeat the field that names its source.
    if (received.status === 304 && received.headers.get('etag') === request.headers['if-none-match'])
      continue;
    const arrivals = evidence.arrivalsOf(exchange);
    const isRefused =
      isSafe(request) && request.body !== '' && received.status === 400 && arrivals.length === 0;
    const isBroken = arrivals.length > 0 && arrivals.every(({ response }) => !response);
    if (!isRefused && !isBroken && !(received.status >= 502 && evidence.meetsOutage(exchange)))
      yield { what: `a client got ${received.status} from Presage, although the origin works`, exchange };
  }
};
