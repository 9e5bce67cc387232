import { isAudit } from '../../../support/audits.ts';
import {
  type Arrival,
  EXCHANGE_ID,
  type Exchange,
  pathOf,
  type Request,
  type Resource,
  tokensIn,
} from '../history.ts';
import { PLAIN_HOST } from '../settings.ts';
import { type Evidence, type Finding, isMarked, type Rule, TRAVEL_MS } from './evidence.ts';
import { hasCredential, hasSession, isPlain, isSafe, varyOf } from './http.ts';
import { wastedRequests } from './waste.ts';

/** Number of useless responses for a pattern of URLs after which a PoP must have stopped prefetching it. */
const PROOFS_MAX = 8;
/** The client that Presage states in its own requests. No allow list has this address. */
const NOBODY = '198.51.100.1';

/** A client's request reaches the origin at most once, and Presage requests only what it can store. */
export const once: Rule = function* (evidence) {
  yield* repeatedRequests(evidence);
  yield* forbiddenShields(evidence);
  for (const arrival of evidence.history.arrivals) {
    const what =
      evidence.causeOf(arrival) || isAuditByClient(arrival, evidence)
        ? undefined
        : (whyUninvited(arrival, evidence) ?? whyDisguised(arrival, evidence));
    if (what) yield { what, arrival };
  }
  yield* leakedUrls(evidence);
  yield* wastedRequests(evidence);
};

export function* repeatedRequests(
  evidence: Evidence,
  isStorable: (arrival: Arrival) => boolean = (arrival) => evidence.isStorable(arrival),
): Iterable<Finding> {
  for (const exchange of evidence.history.exchanges) {
    const all = evidence
      .arrivalsOf(exchange)
      .filter((one) => !evidence.isShadowFill(one) && !isFailureOfParent(one))
      .filter((one) => (one.response || !isSafe(exchange.request)) && !isAuditByClient(one, evidence))
      .filter((one, at, own) => !isProofOfBare304(one, own.slice(0, at)));
    // The request as it came may follow one attempt without its cookies. Unchanged judges that attempt.
    const isRestored =
      all[1] &&
      all[0]?.request.headers.cookie !== exchange.request.headers.cookie &&
      all[1].request.headers.cookie === exchange.request.headers.cookie;
    const [first, ...repeats] = all.slice(isRestored ? 1 : 0);
    const resets = evidence.arrivalsOf(exchange).filter((one) => !one.response && !isFailureOfParent(one));
    if (!first || (repeats.length === 0 && resets.length <= 1)) continue;
    // The first response decides whether the file can be stored, and so be fetched in parts.
    const isInParts =
      (isStorable(first) || wasStorable(first, evidence, isStorable)) &&
      repeats.every(({ request }) => 'range' in request.headers || 'range' in first.request.headers);
    const isPurged = mayMeetPurge(exchange, evidence) || mayMeetWithdrawal(exchange, evidence);
    const [second] = repeats.length === 1 && resets.length <= 1 ? repeats : [];
    if (second && isOtherWay(first, second)) continue;
    if (!isInParts && !(isPurged && isStorable(first)))
      yield { what: 'the request of a client reached the origin more than once', exchange };
  }
}

/** A 304 without a validator confirms nothing. A HEAD follows it, and a GET if that shows another file. */
function isProofOfBare304({ resource }: Arrival, earlier: readonly Arrival[]): boolean {
  const asked = earlier.findLast(({ request }) => request.method !== 'HEAD');
  return resource?.comparesDates === true && 'if-modified-since' in (asked?.request.headers ?? {});
}

/** Whether a range was widened to its whole file, because the last anonymous response to its PoP could be stored. */
function wasStorable(first: Arrival, evidence: Evidence, isStorable: (arrival: Arrival) => boolean): boolean {
  const last = evidence
    .arrivalsFor(first.resource)
    .findLast((one) => one.pop === first.pop && one.answeredAt <= first.sentAt && !mayBePersonal(one));
  return !('range' in first.request.headers) && last !== undefined && isStorable(last);
}

/** A cookie or an unknown header may be the reason for a private response. */
const mayBePersonal = ({ request: { headers } }: Arrival): boolean =>
  'cookie' in headers || 'x-app-version' in headers;

/** The origin may have meant only the parent, so the child asks again. */
const isFailureOfParent = ({ shield, response }: Arrival): boolean =>
  shield !== undefined && [undefined, 401, 403, 429, 451, 502, 503].includes(response?.status);

/** The origin may fail only on the way of one PoP, so that tries a parent. */
const isOtherWay = (first: Arrival, second: Arrival): boolean =>
  isSafe(first.request) &&
  first.shield === undefined &&
  (first.response?.status ?? 0) >= 500 &&
  second.shield !== undefined;

/** A PoP purges an expired response whose successor cannot be stored. That also ends the fetches of other PoPs. */
const mayMeetWithdrawal = (
  { request, resource, startedAt, endedAt }: Exchange,
  evidence: Evidence,
): boolean =>
  isSafe(request) &&
  evidence
    .arrivalsFor(resource)
    .some(
      (one) =>
        one.answeredAt >= startedAt - TRAVEL_MS &&
        one.answeredAt <= endedAt &&
        (one.response?.status ?? 500) < 500 &&
        ![206, 304].includes(one.response?.status ?? 0) &&
        !hasSession(one.request) &&
        !evidence.isStorable(one),
    );

/** Whether a read follows a change of its resource. The purge for a write may wait until a PoP stores the URL. */
export const mayMeetPurge = ({ request, resource, endedAt }: Exchange, evidence: Evidence): boolean =>
  isSafe(request) &&
  (evidence.changesOf(resource).some(({ at }) => at <= endedAt) ||
    evidence.exchangesFor(resource).some((one) => !isSafe(one.request) && one.startedAt <= endedAt));

/** Whether a client's request is used to audit a reusable slice or variant that no made-up request can select. */
function isAuditByClient(arrival: Arrival, evidence: Evidence): boolean {
  const { request, response, resource, sentAt } = arrival;
  const exchange = evidence.exchangesFor(resource).find(({ id }) => id === request.headers[EXCHANGE_ID]);
  if (!isAudit(request) || !exchange || !response || evidence.lifetimeOf(arrival) === 0) return false;
  if ('if-range' in request.headers)
    return sentAt >= exchange.endedAt && sentAt <= exchange.endedAt + TRAVEL_MS;
  // The audit of a variant may wait long for its turn among the background requests.
  return (
    varyOf(response).includes('x-forwarded-for') &&
    evidence.arrivalsOf(exchange)[0]?.shield !== undefined &&
    arrival.shield === undefined
  );
}

/** A shield gets no request with credentials, and none unless the site allows it. */
export function* forbiddenShields({ history }: Evidence): Iterable<Finding> {
  const isAllowed = history.settings.shield !== 'off' && history.settings.verify === 'none';
  for (const arrival of history.arrivals) {
    const { shield, request } = arrival;
    const isPersonal = !isPlain(request) || hasCredential(request) || 'cookie' in request.headers;
    if (shield !== undefined && (isPersonal || !isAllowed))
      yield { what: 'a request went through a shield that must not see it', arrival };
  }
}

/** Whether `watch` names a URL, or an index that lists it. A pattern needs a client's upload or a public response. */
function isWatched(
  { host, target }: Pick<Request, 'host' | 'target'>,
  before: number,
  evidence: Evidence,
): boolean {
  const { settings, arrivals } = evidence.history;
  if (host !== PLAIN_HOST) return false;
  if (settings.watch.includes(target)) return true;
  const fits = settings.watch.some((entry) => entry.endsWith('*') && target.startsWith(entry.slice(0, -1)));
  return arrivals.some(({ at, request, response }) => {
    if (at >= before) return false;
    if (request.target === target)
      return fits && (request.method === 'PUT' || evidence.isStorable({ request, response }));
    return (
      response?.indexes?.some((index) => index.target === target) && isWatched(request, before, evidence)
    );
  });
}

/** Checks that Presage had a reason to make up a request, and had not learned better. */
function whyUninvited(arrival: Arrival, evidence: Evidence): string | undefined {
  const { resource, pop, sentAt } = arrival;
  if (!isSafe(arrival.request)) return 'Presage made up an unsafe request';
  if (isWatched(arrival.request, sentAt, evidence)) return undefined;
  if (!resource) return 'Presage requested a URL that the site does not have';
  const earlier = evidence.arrivalsFor(resource).filter(({ answeredAt }) => answeredAt <= sentAt);
  const isPart = 'range' in arrival.request.headers && isAwaited(arrival, evidence);
  const isUseful = (one: Arrival) => (isPart ? evidence.isStorable(one) : evidence.lifetimeOf(one) > 0);
  const useful = earlier.findLast(isUseful);
  // A PoP knows only the responses that it has received. Errors and personal responses say nothing about the URL.
  const isProof = (one: Arrival) =>
    one.pop === pop &&
    isPlain(one.request) &&
    one.answeredAt + TRAVEL_MS < sentAt &&
    !isUseful(one) &&
    one.response?.status === 200;
  const proofs = earlier.filter((one) => isProof(one) && one.at > (useful?.at ?? 0));
  if (useful) {
    const hasLearned = !proofs.every(mayBePersonal);
    return hasLearned ? 'Presage requested a URL whose last response could not be reused' : undefined;
  }
  const { arrivals, settings } = evidence.history;
  const namers = arrivals.filter(({ at, response }) => at < sentAt && response?.names?.includes(resource));
  if (namers.length === 0)
    return 'Presage requested a URL that had no reusable response, and that no content named';
  if (!settings.prefetch && !namers.some(({ request }) => isWatched(request, sentAt, evidence)))
    return 'Presage prefetched from the origin without permission';
  // A personal request does not join a prefetch that is waiting for its turn, so its response may come too late.
  if (proofs.some((one) => !mayBePersonal(one) || namers.every(({ at }) => one.answeredAt < at)))
    return 'Presage prefetched a URL that had proved useless';
  const alike = arrivals.filter((one) => one.resource && patternOf(one.resource) === patternOf(resource));
  return alike.filter(isProof).length >= PROOFS_MAX
    ? 'Presage prefetched a pattern of URLs that had proved useless'
    : undefined;
}

const patternOf = ({ host, target }: Resource): string => host + pathOf(target).replace(/\d+/g, '0');

/** Checks that the origin can tell a request that Presage has made up from that of a client. */
function whyDisguised(arrival: Arrival, evidence: Evidence): string | undefined {
  const { headers } = arrival.request;
  const address = headers['x-forwarded-for'];
  // Slices, and the control of a spot check, keep the address and the headers of their client.
  const client = evidence.exchangesFor(arrival.resource).find(({ id }) => id === headers[EXCHANGE_ID]);
  const isControl =
    client &&
    isMarked(arrival) &&
    evidence.arrivalsOf(client).length > 0 &&
    arrival.sentAt <= client.endedAt + TRAVEL_MS;
  // A parent fetches the head for a slice that it has got, even if the client has had its range meanwhile.
  const isPiece = 'if-range' in headers || ('range' in headers && arrival.shield !== undefined);
  if (client && address === client.address && (isControl || isPiece)) return undefined;
  const isNamed = address === undefined && isWatched(arrival.request, arrival.sentAt, evidence);
  if (address !== NOBODY && !isNamed) return 'a made-up request has the address of a client or of the PoP';
  if (headers.cookie ?? headers.authorization) return 'a made-up request has the credentials of a client';
  if (/\/\/[^/]+\/./.test(headers.referer ?? '')) return 'a made-up request names the page of a client';
  if (!/presage/i.test(headers['user-agent'] ?? ''))
    return 'a made-up request has no User-Agent that names Presage';
  if (!isMarked(arrival) && !isAwaited(arrival, evidence))
    return 'a made-up request has no Sec-Purpose: prefetch';
  return undefined;
}

/** Whether a client was waiting for the resource of an arrival. */
const isAwaited = ({ resource, sentAt }: Arrival, evidence: Evidence): boolean =>
  evidence
    .exchangesFor(resource)
    .some(({ startedAt, endedAt }) => startedAt <= sentAt && sentAt <= endedAt + TRAVEL_MS);

/** The URL of an unstorable response may reach one more PoP for each request, while that PoP carries the request. */
function* leakedUrls(evidence: Evidence): Iterable<Finding> {
  const { exchanges, arrivals, mentions } = evidence.history;
  const named = new Set(arrivals.flatMap(({ response }) => response?.names ?? []));
  const isInPublicText = (token: string) =>
    arrivals.some(
      ({ request, response }) =>
        evidence.isStorable({ request, response }) && response?.names && response.body.includes(token),
    );
  const byToken = Map.groupBy(mentions, ({ token }) => token);
  const requested = Map.groupBy(exchanges, ({ request }) => tokensIn(request.target)[0] ?? '');
  for (const [token, requests] of requested) {
    const isPublic = requests.some(
      ({ resource }) =>
        named.has(resource) ||
        isWatched(resource, Number.POSITIVE_INFINITY, evidence) ||
        evidence.arrivalsFor(resource).some((one) => evidence.isStorable(one)),
    );
    if (isPublic) continue;
    const told = (byToken.get(token) ?? []).filter(({ to }) => !requests.some(({ pop }) => pop === to));
    const carriers = told.filter(({ at }) =>
      requests.some((one) => one.startedAt <= at && at <= one.endedAt),
    );
    const allowed = [...new Set(carriers.map(({ to }) => to))].slice(0, requests.length);
    const leak = told.find(({ to }) => !allowed.includes(to));
    if (leak && !isInPublicText(token))
      yield {
        what: `the URL of an unstorable response reached a further PoP over ${leak.protocol}`,
        exchange: requests[0],
      };
  }
}
