/** Once, Own and Unchanged for the site with rules. What they allow depends on the edition that a PoP has activated. */
import { type Edition, REWRITTEN_PREFIX } from '../editions.ts';
import type { Arrival, Exchange, History, Request } from '../history.ts';
import { EffectiveRules } from './effective-rules.ts';
import { type Evidence, isSharedDespiteCookies, type Rule, TRAVEL_MS } from './evidence.ts';
import { differenceFrom, hasSession, narrowed, unknownHeadersOf } from './http.ts';
import { forbiddenShields, mayMeetPurge, repeatedRequests } from './once.ts';

/** Time for which a request that Presage makes up may follow the rules under which it was planned, virtual ms. */
const PLANNED_MS = 3_000;
/** Headers that shape a response of the application. */
const SHAPING = ['cookie', 'authorization', 'x-tenant'];

const editionAt = ({ activations }: History, pop: number, time: number): number =>
  activations.findLast((one) => one.pop === pop && one.at <= time)?.edition ?? 0;

/** Returns a complaint only if every edition that was active on a PoP between two times has one. */
function underAnyEdition(
  { history }: Evidence,
  { pop, from, to }: { readonly pop: number; readonly from: number; readonly to: number },
  complain: (edition: Edition) => string | undefined,
): string | undefined {
  const complaints = history.settings.editions
    .slice(editionAt(history, pop, from - 1), editionAt(history, pop, to) + 1)
    .map(complain);
  return complaints.includes(undefined) ? undefined : complaints[0];
}

const forEachExchange = (
  complain: (exchange: Exchange, effectiveRules: EffectiveRules, evidence: Evidence) => string | undefined,
  until: 'startedAt' | 'endedAt' = 'startedAt',
): Rule =>
  function* (evidence) {
    for (const exchange of evidence.history.exchanges) {
      const { pop, startedAt, request, address } = exchange;
      const what = underAnyEdition(evidence, { pop, from: startedAt, to: exchange[until] }, (edition) =>
        complain(exchange, new EffectiveRules(edition, request, address), evidence),
      );
      if (what) yield { what, exchange };
    }
  };

/** Whether a request has arrived without cookies, although the rules leave it some. */
const isStripped = ({ request }: Arrival, { forwarded }: EffectiveRules): boolean =>
  'cookie' in forwarded.headers && !('cookie' in request.headers);

/** Only `stripCookies`, or a storable response for the same resource, is a reason to try a request without its cookies. */
function mayBeStripped(
  { resource, sentAt }: Arrival,
  effectiveRules: EffectiveRules,
  evidence: Evidence,
): boolean {
  if (effectiveRules.isBypassed || effectiveRules.key.cookies) return false;
  const { history } = evidence;
  const isReason = (one: Arrival) => {
    const { pop, answeredAt, response } = one;
    if (answeredAt > sentAt || !response) return false;
    // A marker outlives a change of lifetimes, so the rules of its own time count too.
    const cause = evidence.causeOf(one);
    const edition = history.settings.editions[editionAt(history, pop, answeredAt)] ?? [];
    const earlier = cause && new EffectiveRules(edition, cause.request, cause.address);
    return (effectiveRules.lifetimeMs(response) ?? earlier?.lifetimeMs(response)) !== undefined;
  };
  return effectiveRules.stripsCookies || evidence.arrivalsFor(resource).some(isReason);
}

/** A client gets the response to its own request, or one that the active rules would fetch and keep for it. */
export const ownUnderRules: Rule = function* (evidence) {
  const findings = [...againstRules(evidence)];
  yield* findings;
  for (const exchange of evidence.history.exchanges) {
    const { request, received, startedAt } = exchange;
    if (received?.whole && differenceFrom(evidence.direct(exchange, startedAt), request, received))
      evidence.exceptions.excuse(4, { isWritten: !findings.some((one) => one.exchange === exchange) });
  }
};

const againstRules = forEachExchange((exchange, effectiveRules, evidence) => {
  const { received, request } = exchange;
  if (!received) return 'a client got no response';
  const header = Object.entries(effectiveRules.responseHeaders).find(
    ([name, value]) => received.headers.get(name) !== value,
  );
  if (header) return 'a client did not get the headers of the rules';
  const source = evidence.sourceOf(exchange);
  if (effectiveRules.status !== undefined) {
    const { location, body } = effectiveRules.fixed;
    const hasBody = body === undefined || request.method === 'HEAD' || String(received.body) === body;
    return received.status === effectiveRules.status &&
      !source &&
      hasBody &&
      received.headers.get('location') === location
      ? undefined
      : 'a client did not get the fixed response';
  }
  if (!source?.response) return `a client got ${received.status} from Presage, although the origin works`;
  const sent = received.status === 206 ? narrowed(source.response, request) : source.response;
  if (
    received.status !== sent.status ||
    (request.method !== 'HEAD' && received.whole && !received.body.equals(sent.body))
  )
    return 'a client got another response than the origin has sent';
  if (received.headers.get('location') !== evidence.expected(exchange, source.at).headers.location)
    return 'a redirect has lost parameters, or shows the rewritten path';
  if (evidence.causeOf(source) === exchange && !isStripped(source, effectiveRules)) return undefined;
  return effectiveRules.isBypassed
    ? 'a request that must bypass the cache got the response to another one'
    : whyNotShared(exchange, source, effectiveRules);
}, 'endedAt');

/** Whether a request lacks the `x-tenant` that the client has sent, and no rule has set. */
const lacksUnknownHeader = (arrived: Request, wanted: Request): boolean =>
  wanted.headers['x-tenant'] === 'forged' && arrived.headers['x-tenant'] === undefined;

function whyNotShared(
  { received, startedAt }: Exchange,
  source: Arrival,
  effectiveRules: EffectiveRules,
): string | undefined {
  const [fetched, wanted] = [source.request, effectiveRules.forwarded];
  const differs = (name: string) => fetched.headers[name] !== wanted.headers[name];
  if (source.resource?.isEndless && startedAt > source.answeredAt)
    return 'a client got a stream from before it came';
  // A client may get the page for clients without cookies, unless the key has its cookies.
  const cookie = isSharedDespiteCookies(source) ? undefined : fetched.headers.cookie;
  if (
    differs('cookie') &&
    cookie !== wanted.headers.cookie &&
    (cookie !== undefined || effectiveRules.key.cookies)
  )
    return 'a client got a response that was fetched with other cookies';
  if ('authorization' in fetched.headers) return 'a client got a response that was fetched with credentials';
  if (received?.headers.has('set-cookie')) return 'a client got a cookie that was not meant for it';
  // An unknown header of the client, unlike one of the rules, need not change a success.
  if (
    fetched.method === 'POST' ||
    fetched.target !== effectiveRules.keyedTarget ||
    (differs('x-tenant') && !lacksUnknownHeader(fetched, wanted))
  )
    return 'a client got a response to another request than the rules would send';
  if (effectiveRules.key.headers?.some(differs)) return 'a client got the variant for other headers';
  const lifetimeMs = effectiveRules.lifetimeMs(source.response!);
  if (lifetimeMs === undefined) return 'a client got an unstorable response to another request';
  // A run is too short to wait for the end of most lifetimes.
  const ttl = Number(/; ttl=(\d+)/.exec(received?.headers.get('cache-status') ?? '')?.[1]);
  if (1_000 * ttl > effectiveRules.servedMs(lifetimeMs, false))
    return 'a response is kept for longer than the rules allow';
  return startedAt > source.answeredAt + effectiveRules.servedMs(lifetimeMs, true) + TRAVEL_MS
    ? 'a client got a response that had expired'
    : undefined;
}

const changedPart = (arrived: Request, wanted: Request): string | undefined =>
  arrived.target === wanted.target
    ? SHAPING.find((name) => arrived.headers[name] !== wanted.headers[name])
    : 'target';

/** The origin gets a client's request with the changes of the rules, and without others. */
export const unchangedUnderRules = forEachExchange((exchange, effectiveRules, evidence) => {
  const [first] = evidence.arrivalsOf(exchange);
  if (!first) return undefined;
  if (effectiveRules.status !== undefined) return 'a request with a fixed response reached the origin';
  const address = first.request.headers['x-forwarded-for'];
  const judgeAddress = (rules: EffectiveRules) =>
    rules.forwardedFor(exchange.address).includes(address) ? undefined : 'the origin got the wrong address';
  const complaint = judgeAddress(effectiveRules);
  // While a charter spreads, the parent may have another edition, which hides the address.
  const isHiddenByParent =
    address === undefined &&
    first.shield !== undefined &&
    !underAnyEdition(evidence, { pop: first.shield, from: exchange.startedAt, to: first.sentAt }, (edition) =>
      judgeAddress(new EffectiveRules(edition, exchange.request, exchange.address)),
    );
  if (complaint && !isHiddenByParent) return complaint;
  // The slices of a common file are requested without the headers that Presage does not know.
  const isSlice = 'if-range' in first.request.headers;
  const removed = isSlice ? undefined : changedPart(first.request, effectiveRules.unreduced);
  if (!removed) return undefined;
  const { forwarded } = effectiveRules;
  const { cookie, ...headers } = forwarded.headers;
  const isAttempt = isStripped(first, effectiveRules) && mayBeStripped(first, effectiveRules, evidence);
  const changed = changedPart(first.request, isAttempt ? { ...forwarded, headers } : forwarded);
  // A parent that is asked for such a slice may first revalidate its head.
  const isHeadOfSlice =
    first.shield !== undefined && ['range', 'if-none-match'].every((name) => name in first.request.headers);
  if (changed === 'x-tenant' && isHeadOfSlice && lacksUnknownHeader(first.request, forwarded))
    return undefined;
  if (changed) return `the origin did not get the ${changed} that the rules demand`;
  return isKnownUnshareable(exchange, effectiveRules, evidence)
    ? `the origin did not get the client's ${removed}, although the URL is known to be unshareable`
    : undefined;
});

/** Whether the PoP has tried under the active rules to store a response for the URL, and all have been private. */
function isKnownUnshareable(exchange: Exchange, effectiveRules: EffectiveRules, evidence: Evidence): boolean {
  const { history } = evidence;
  const { pop, resource, endedAt } = exchange;
  const isStorable = ({ response }: Arrival) => response && effectiveRules.lifetimeMs(response) !== undefined;
  if (evidence.arrivalsFor(resource).some(isStorable)) return false;
  const edition = editionAt(history, pop, endedAt);
  return evidence.lessonsFor(exchange).some((one) => {
    const earlier = new EffectiveRules(history.settings.editions[edition] ?? [], one.request, one.address);
    return (
      editionAt(history, pop, one.startedAt - TRAVEL_MS) === edition &&
      !earlier.isBypassed &&
      earlier.keyedTarget === effectiveRules.keyedTarget &&
      // A range says nothing about its file, and the response to a session nothing about other kinds of clients.
      one.received?.status !== 206 &&
      (!hasSession(one.request) ||
        (hasSession(exchange.request) && unknownHeadersOf(exchange.request).length === 0)) &&
      evidence.arrivalsOf(one).every(({ request }) => !changedPart(request, earlier.forwarded))
    );
  });
}

/** Whether a request met a POST, or the purge for a new `key.query`. Both make a PoP repeat a storable request. */
function metPurge(exchange: Exchange, evidence: Evidence): boolean {
  const { startedAt, endedAt, request } = exchange;
  if (request.method === 'POST') return false;
  if (mayMeetPurge(exchange, evidence)) return true;
  const { history } = evidence;
  const overlaps = (from: number, to: number) => from <= endedAt && startedAt <= to;
  const queryRules = (edition: number) =>
    JSON.stringify(
      history.settings.editions[edition]!.flatMap(({ path, key }) => {
        const { query } = (key ?? {}) as { query?: string[] };
        return query ? [[path, query]] : [];
      }),
    );
  return history.activations.some(
    ({ pop, edition, at }) =>
      overlaps(at, at + TRAVEL_MS) && queryRules(edition) !== queryRules(editionAt(history, pop, at - 1)),
  );
}

/** Presage makes up only requests that follow the rules, for URLs whose responses clients could use. */
export const onceUnderRules: Rule = function* (evidence) {
  const isStorable = (arrival: Arrival) => {
    const { pop, startedAt, request, address } = evidence.causeOf(arrival)!;
    const edition = evidence.history.settings.editions[editionAt(evidence.history, pop, startedAt)]!;
    return (
      !!arrival.response &&
      new EffectiveRules(edition, request, address).lifetimeMs(arrival.response) !== undefined
    );
  };
  for (const finding of repeatedRequests(evidence, isStorable))
    if (!metPurge(finding.exchange!, evidence)) yield finding;
  yield* forbiddenShields(evidence);
  for (const arrival of evidence.history.arrivals) {
    if (evidence.causeOf(arrival)) continue;
    const { request, pop, sentAt } = arrival;
    const { cookie, authorization, 'x-tenant': tenant, ...headers } = request.headers;
    const asked = { ...request, target: request.target.replace(REWRITTEN_PREFIX, ''), headers };
    const what = underAnyEdition(evidence, { pop, from: sentAt - PLANNED_MS, to: sentAt }, (edition) => {
      const effectiveRules = new EffectiveRules(edition, asked);
      if (effectiveRules.status !== undefined || effectiveRules.isBypassed)
        return 'Presage requested a URL that never uses the cache';
      const changed = changedPart(request, effectiveRules.forwarded);
      return changed && `a made-up request does not have the ${changed} that the rules demand`;
    });
    if (what) yield { what, arrival };
  }
};
