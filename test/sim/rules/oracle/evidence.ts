import type { Exceptions } from '../../exceptions.ts';
import {
  ARRIVAL_ID,
  type Arrival,
  type Change,
  EXCHANGE_ID,
  type Exchange,
  type History,
  hasOutage,
  type Request,
  type Resource,
  type Response,
  versionOf,
} from '../history.ts';
import { NORMALIZED_HOST, TRIED_HOST } from '../settings.ts';
import {
  hasOnlyAnalytics,
  isPlain,
  isStorable,
  lifetimeMs,
  normalized,
  unknownHeadersOf,
  varyOf,
} from './http.ts';

/** Upper bound on the time in which a request or its cancellation travels through the cluster, virtual ms. */
export const TRAVEL_MS = 1_000;

/** Time after a write within which all other PoPs must follow, virtual ms. Its purge may wait for two seconds. */
const SOON_MS = 2_000 + TRAVEL_MS;

/** Time in which a PoP must notice that its origin works again, virtual ms. */
const RECOVERY_MS = 5_000;

/** Returns the time from which a PoP must not serve what was fetched before a change. */
export const deadlineOf = ({ write, purgedAt = Number.POSITIVE_INFINITY }: Change, pop: number): number =>
  write ? write.endedAt + (write.pop === pop ? 0 : SOON_MS) : purgedAt;

/** A broken rule, with the exchange or arrival that shows it. */
export interface Finding {
  readonly what: string;
  readonly exchange?: Exchange | undefined;
  readonly arrival?: Arrival;
}

export type Rule = (evidence: Evidence) => Iterable<Finding>;

export const isMarked = ({ request }: Arrival): boolean => request.headers['sec-purpose'] === 'prefetch';

/** Whether the response to a request with cookies may be shared like that to an anonymous one. */
export const isSharedDespiteCookies = ({ request, response }: Arrival): boolean =>
  hasOnlyAnalytics(request) &&
  request.method === 'GET' &&
  response?.status === 200 &&
  unknownHeadersOf(request).every((name) => /^x-(?:forwarded-|tenant$)/.test(name)) &&
  !varyOf(response).includes('cookie');

/** Relates the requests of clients to those that the origin has received. */
export class Evidence {
  readonly history: History;
  readonly exceptions: Exceptions;
  readonly #exchanges: ReadonlyMap<string | undefined, Exchange>;
  readonly #arrivals: ReadonlyMap<string | undefined, Arrival>;
  readonly #exchangesByResource: ReadonlyMap<Resource | undefined, Exchange[]>;
  readonly #arrivalsByResource: ReadonlyMap<Resource | undefined, Arrival[]>;

  constructor(history: History, exceptions: Exceptions) {
    this.exceptions = exceptions;
    this.history = history;
    this.#exchanges = new Map(history.exchanges.map((exchange) => [exchange.id, exchange]));
    this.#arrivals = new Map(history.arrivals.map((arrival) => [arrival.id, arrival]));
    this.#exchangesByResource = Map.groupBy(history.exchanges, ({ resource }) => resource);
    this.#arrivalsByResource = Map.groupBy(history.arrivals, ({ resource }) => resource);
  }

  exchangesFor(resource: Resource | undefined): readonly Exchange[] {
    return this.#exchangesByResource.get(resource) ?? [];
  }

  arrivalsFor(resource: Resource | undefined): readonly Arrival[] {
    return this.#arrivalsByResource.get(resource) ?? [];
  }

  changesOf(resource: Resource | undefined): Change[] {
    return this.history.changes.filter((change) => change.resource === resource);
  }

  /** Returns the arrival whose response, or whose confirmation of a stored one, a client has received. */
  sourceOf({ received }: Exchange): Arrival | undefined {
    return this.#arrivals.get(received?.headers.get(ARRIVAL_ID));
  }

  /** Returns the exchange whose request has arrived, or undefined if Presage has made the request up. */
  causeOf(arrival: Arrival): Exchange | undefined {
    const exchange = this.#exchanges.get(arrival.request.headers[EXCHANGE_ID]);
    if (exchange?.resource !== arrival.resource || !exchange || isMarked(arrival)) return undefined;
    const source = this.sourceOf(exchange);
    // A client with a fresh response needs nothing more. A later request has only borrowed its headers.
    const isServed =
      source &&
      source !== arrival &&
      arrival.sentAt >= exchange.endedAt &&
      exchange.endedAt + 2 * TRAVEL_MS < source.at + this.lifetimeOf(source);
    return isServed ? undefined : exchange;
  }

  /** Returns the arrivals of a client's request. */
  arrivalsOf(exchange: Exchange): Arrival[] {
    return this.arrivalsFor(exchange.resource).filter((arrival) => this.causeOf(arrival) === exchange);
  }

  isStorable({ request, response }: Pick<Arrival, 'request' | 'response'>): boolean {
    return isStorable(request, response, this.history.settings);
  }

  /** Whether the origin of an exchange was failing, or its PoP may not have noticed the recovery yet. */
  meetsOutage({ request, startedAt, endedAt }: Exchange): boolean {
    return hasOutage(this.history, request, startedAt - RECOVERY_MS, endedAt);
  }

  /** Whether a trial has repeated a request without its cookies and unknown headers, after a response that it would store. */
  isShadowFill(arrival: Arrival): boolean {
    const exchange = this.causeOf(arrival);
    if (exchange?.request.host !== TRIED_HOST || exchange.received?.status !== 200) return false;
    const lacks = (name: string) => !(name in arrival.request.headers);
    return exchange.endedAt <= arrival.sentAt && Object.keys(exchange.request.headers).some(lacks);
  }

  /** Whether the request of a client has arrived without its cookies. */
  lacksCookies(arrival: Arrival): boolean {
    return (
      !('cookie' in arrival.request.headers) && 'cookie' in (this.causeOf(arrival)?.request.headers ?? {})
    );
  }

  /** Returns how long the response to an arrival may be reused, ms. */
  lifetimeOf({ request, response }: Arrival): number {
    return lifetimeMs(request, response, this.history.settings);
  }

  /** Returns the request of a client without what the operator has told Presage to remove, unless the origin got that. */
  intended(exchange: Exchange): Request {
    const { request } = exchange;
    if (request.host !== NORMALIZED_HOST || !isPlain(request)) return request;
    // A peer's replica may overtake the request that has gone as it came.
    const isFromPeer = /detail=peer/.test(exchange.received?.headers.get('cache-status') ?? '');
    if (!isFromPeer && this.arrivalsOf(exchange).some((one) => one.request.target === request.target))
      return request;
    return { ...request, target: normalized(request.target, this.history.settings) };
  }

  /** Returns what the origin would have given a client at a time, had it seen only the requests of clients. */
  direct(exchange: Exchange, now: number, changes: Partial<Request> = {}): Response {
    const { resource, address } = exchange;
    const request = { ...exchange.request, ...changes };
    const headers = { ...request.headers, 'x-forwarded-for': address, 'x-forwarded-host': request.host };
    const uses = this.exchangesFor(resource).indexOf(exchange);
    return resource.respond(
      { ...request, headers },
      { now, uses, version: versionOf(this.history, resource, now) },
    );
  }

  /** The same without the parameters that the operator has told Presage to remove. */
  expected(exchange: Exchange, now: number, headers = exchange.request.headers): Response {
    const response = this.direct(exchange, now, { headers, target: this.intended(exchange).target });
    // A redirect must keep the parameters that were removed.
    return response.status === 301 ? this.direct(exchange, now, { headers }) : response;
  }

  /** Returns the requests of other clients that have shown the PoP of an exchange a response for its resource. */
  lessonsFor({ resource, pop, startedAt }: Exchange): Exchange[] {
    return this.exchangesFor(resource).filter(
      (one) =>
        one.pop === pop &&
        one.endedAt < startedAt &&
        one.request.method === 'GET' &&
        isPlain(one.request) &&
        unknownHeadersOf(one.request).length === 0 &&
        this.arrivalsOf(one).length > 0,
    );
  }
}
