/** A response that the origin has not sent for this very request must be a stored one that this client may get at this time. */
import { covers } from '../../../exceptions.ts';
import { ARRIVAL_ID, EXCHANGE_ID } from '../../history.ts';
import { hasOnlyAnalytics, isSafe } from '../../oracle/http.ts';
import { isResumable, isUnchanged, representationOf } from '../application.ts';
import { NOBODY } from '../marks.ts';
import type { Arrival, Exchange, Representation, Request } from '../record.ts';
import { sessionNameOf } from '../state.ts';
import { type Case, SLACK_MS, wouldFailDirectly } from './case.ts';
import { isForEverybody, isSameByValidator } from './excuses.ts';
import { isError } from './failures.ts';
import {
  forbidsStale,
  formsOf,
  isAnonymous,
  isAnswered,
  isGuessed,
  isKnownLink,
  isShareable,
  isSigned,
  isStorable,
  lifetimeMs,
  mayServe,
  personalHeadersOf,
  staleMs,
} from './sharing.ts';

/** Refreshes end at most four lifetimes after the last request, and the last of them is fresh for another one. */
const REFRESHED_LIFETIMES = 5;
/** `http.originTimeout`, after which a stale response may stand in, ms. */
const TIMEOUT_MS = 15_000;

/** Whether the client ends up with this representation. After a 304 or a 206, that depends on what it had before. */
function shows({ request, received }: Exchange, whole: Representation): boolean {
  const { status, stamps = [] } = received ?? {};
  if ((status === 304 && !isUnchanged(request, whole)) || (status === 206 && !isResumable(request, whole)))
    return false;
  const isSuccess = status === 206 || status === 304 || (status === 412 && 'if-match' in request.headers);
  return (isSuccess ? 200 : status) === whole.status && stamps.every(({ text }) => text === whole.stamp);
}

const validatorOf = ({ whole }: Arrival) => whole.headers.etag ?? whole.headers['last-modified'];
const answeredAt = ({ at, thinkMs }: Arrival): number => at + thinkMs;
const isLate = ({ thinkMs }: Arrival): boolean => thinkMs > TIMEOUT_MS;

export function difference(one: Case): string | undefined {
  const { received, direct, arrivals, request, page, recording, startedAt } = one;
  // `corruption` judges a body with parts of several responses.
  if (!received?.isWhole || isError(one) || received.stamps.length > 1) return undefined;
  const isRight = direct.some((whole) => shows(one, whole));
  if (isRight && one.own.some(({ whole }) => shows(one, whole))) return undefined;
  if (page.rule.authorize && received.status < 300 && !wasAuthorized(one))
    return 'leak: a client that the origin refuses gets the page';
  const sources = arrivals.filter((arrival) => shows(one, arrival.whole) && mayServe(arrival, request));
  if (sources.length === 0) {
    if (one.exceptions.excuse(4, { isWritten: isDueToKey(one) })) return undefined;
    const shown = arrivals.filter(({ whole }) => shows(one, whole));
    return asGuest(one, shown) ?? `difference: a client gets a ${received.status} that is not meant for it`;
  }
  if (isNeverRenewed(one)) return 'stale: a slow page is not renewed';
  const confirmation = one.own.find(({ status }) => status === 304);
  if (confirmation && (isRight || isSameByValidator(one, sources.at(-1)!, confirmation))) return undefined;
  const renewals = sources.flatMap((source) =>
    arrivals
      .filter((later) => later.at > source.at && validatorOf(later) === validatorOf(source))
      .filter((later) => later.status !== 200 || later.request.method === 'HEAD')
      .filter((later) => later === confirmation || mayServe(later, request))
      .flatMap((later) => [later, { ...later, whole: source.whole }]),
  );
  const purges = recording.purges.filter(
    (purge) => purge.page === page && purge.by !== 'other tag' && purge.endedAt < startedAt,
  );
  const valid = [...sources, ...renewals].filter((source) => purges.every(({ at }) => at <= source.at));
  if (valid.length === 0) return 'stale: a client gets a purged response';
  if (valid.every((source) => isOverwritten(one, source)))
    return 'stale: a client gets what a write at its PoP has replaced';
  const overdueMs = (source: Arrival) => startedAt - answeredAt(source) - lifetimeMs(source) - SLACK_MS;
  const fresh = valid.filter((source) => overdueMs(source) <= 0);
  if (fresh.length > 0) return isRight ? undefined : (whyNotOwn(one, fresh) ?? lockout(one, valid));
  const factsOf = (source: Arrival) => ({
    overdueMs: overdueMs(source),
    whileRevalidateMs: staleMs(source, 'while-revalidate'),
    ifErrorMs: ifErrorMs(one, source),
    isOriginFailing: ifErrorMs(one, source) > 0,
  });
  const usable = valid.filter((source) => covers(3, factsOf(source)));
  if (!usable.some((source) => one.exceptions.excuse(3, factsOf(source))))
    return `stale: a client gets an expired response${circumstanceOf(one, valid)}`;
  if (isWithdrawn(one, usable)) return 'stale: a client gets a withdrawn response';
  return isRight ? undefined : whyNotOwn(one, usable);
}

/** Judges a response that the origin would not give this client now. It may have done so when it sent one of the sources. */
function whyNotOwn(one: Case, sources: readonly Arrival[]): string | undefined {
  const { recording, page, request, direct, received } = one;
  // Only the origin's own lifetime says how long a link may outlive its end.
  const isLink = (source: Arrival) =>
    isSigned(request) && isGuessed(source) && direct.every(({ member }) => !member);
  const wasOwn = (source: Arrival) =>
    !isLink(source) && shows(one, representationOf(recording, page, request, source.at));
  const isInPath = (source: Arrival) =>
    isLink(source) &&
    shows(one, representationOf(recording, page, request, source.at)) &&
    one.exceptions.excuse(5, {
      preset: page.preset,
      cause: request.target.includes('?') ? undefined : 'token in a path',
    });
  if (sources.some(wasOwn) || sources.some(isInPath) || sources.some((source) => isForEverybody(one, source)))
    return undefined;
  return (
    asGuest(one, sources) ??
    `difference: a client gets a ${received?.status} that the origin would not give it`
  );
}

/** Tells a member who gets too little from a leak. A session cookie is no such case, because a preset must respect it. */
function asGuest({ page, direct, request }: Case, sources: readonly Arrival[]): string | undefined {
  const hasSession =
    page.logins.includes('cookie') && request.headers.cookie?.includes(`${sessionNameOf(page)}=`);
  const isPublic = sources.some(({ whole }) => !whole.member);
  return page.preset && !hasSession && isPublic && direct.some(({ member }) => member)
    ? 'difference: a preset gives a member without a session what guests get'
    : undefined;
}

function circumstanceOf({ request, own }: Case, sources: readonly Arrival[]): string {
  if (isSigned(request)) return ' for a signed link';
  if (own.some(({ status }) => status === 429)) return ' instead of its 429';
  return sources.some(isShareable) ? '' : ' for one person';
}

/** Whether a guest gets a response from before a late one, for which an equal request at its PoP had stopped waiting. */
function isNeverRenewed({ received, recording, arrivals, others, visit, request, startedAt }: Case): boolean {
  const source = recording.arrivals[Number(received?.headers[ARRIVAL_ID])];
  if (!source || isLate(source) || !isAnonymous(request)) return false;
  const ids = others
    .filter(
      (other) =>
        other.visit.person === visit.person && isAnonymous(other.request) && !other.request.headers.range,
    )
    // A request that `authorize` has refused renews nothing, even if the origin has changed its mind since.
    .filter((other) => !other.received?.headers['cache-status']?.includes('detail=authorize'))
    .map(({ id }) => id);
  return (
    !request.headers.range &&
    arrivals.some(
      (late) =>
        isLate(late) &&
        !late.fault &&
        late.request.method === 'GET' &&
        ids.includes(late.request.headers[EXCHANGE_ID] ?? '') &&
        mayServe(late, request) &&
        answeredAt(late) + SLACK_MS < startedAt,
    )
  );
}

const isOverwritten = ({ others, visit, request, startedAt }: Case, source: Arrival): boolean =>
  others.some(
    (write) =>
      write.request.method === 'PUT' &&
      write.received?.status === 200 &&
      write.request.target === request.target &&
      write.visit.person.pop === visit.person.pop &&
      source.at < write.startedAt &&
      write.endedAt < startedAt,
  );

/** A PoP remembers a permission for longer than a plot lasts. */
const wasAuthorized = ({ recording, page, request, startedAt }: Case): boolean =>
  [startedAt, ...recording.arrivals.filter((one) => one.page === page).map(({ at }) => at)].some(
    (at) => representationOf(recording, page, request, at).status === 200,
  );

/** Whether the origin has answered the client's own request without the cookies that `key.cookies` removes. */
const isDueToKey = (one: Case): boolean =>
  one.own.some(
    (arrival) =>
      shows(one, arrival.whole) &&
      formsOf(one.page, one.request).some(({ cookie }) => cookie === arrival.request.headers.cookie),
  );

/** Returns for how long after its expiry a response may stand in for this request, because the origin fails, ms. */
function ifErrorMs(one: Case, source: Arrival): number {
  const { arrivals, page } = one;
  const { headers } = source.whole;
  // While a request is overdue, clients get the expired response at once, even if a later request has brought it.
  const isOverdue = ({ fault, at }: Arrival) =>
    fault === 'hang' && at + TIMEOUT_MS < one.startedAt + SLACK_MS;
  const faults = arrivals.filter(
    (other) => isOverdue(other) || ((other.fault || isLate(other)) && other.at >= source.at),
  );
  if ((!wouldFailDirectly(one) && faults.length === 0) || forbidsStale(headers)) return 0;
  if (page.rule.staleIfError) return 1_000 * Number.parseInt(page.rule.staleIfError, 10);
  // A client's limit is no outage.
  const isLimit = ({ fault }: Arrival) => fault === 429 || fault === 'quota';
  const isOutage = wouldFailDirectly(one) || !(faults.every(isLimit) || one.own.slice(-1).some(isLimit));
  return isOutage ? staleMs(source, 'if-error') : 0;
}

/** Whether a PoP that had the response has passed on a refusal, or a private page to a guest, since its expiry. */
function isWithdrawn({ others, arrivals, startedAt, page }: Case, sources: readonly Arrival[]): boolean {
  const isPlain = ({ visit }: Exchange) => visit.method === 'GET' && Object.keys(visit.headers).length === 0;
  const isWithdrawal = (later: Arrival) =>
    !isStorable(later) && (later.whole.status !== 200 || later.headers['cache-control'] === 'private');
  const readersOf = (arrival: Arrival) =>
    others.filter(
      (other) =>
        (isAnonymous(other.request) || (arrival.whole.status !== 200 && !isSigned(other.request))) &&
        isSafe(other.visit) &&
        other.received?.isWhole &&
        other.received.headers[ARRIVAL_ID] === String(arrival.id),
    );
  const expiryOf = (source: Arrival) => answeredAt(source) + lifetimeMs(source);
  const expiry = Math.max(...sources.map(expiryOf)) + SLACK_MS / 2;
  // A PoP may have lost its response before the last one expires: a storable refusal takes the place of a fresh one, and
  // any other withdraws an expired one.
  const replacements = arrivals.filter(
    (one) =>
      one.whole.status !== 200 &&
      one.at <= expiry &&
      sources.some((source) => (isStorable(one) ? source.at : expiryOf(source)) < one.at),
  );
  const holders = sources
    .flatMap(readersOf)
    .filter(
      (reader) => isPlain(reader) && /; (?:stored|ttl=)/.test(reader.received?.headers['cache-status'] ?? ''),
    )
    .map(({ visit }) => visit.person.pop)
    .filter((pop) => replacements.every(({ sender }) => sender !== pop));
  return (
    !page.rule.authorize &&
    arrivals
      .filter((later) => later.at > expiry && isAnswered(later) && isWithdrawal(later))
      .flatMap(readersOf)
      .some(
        ({ visit, request, endedAt, received }) =>
          holders.includes(visit.person.pop) &&
          // The response for one variant withdraws no other.
          !received?.headers['cache-status']?.includes('fwd=vary-miss') &&
          sources.every((source) => source.whole.status === 200 && mayServe(source, request)) &&
          endedAt + SLACK_MS < startedAt,
      )
  );
}

/** An unknown link looks like any other URL. */
const passesForGuest = (request: Request): boolean =>
  (personalHeadersOf(request).length === 0 && !isKnownLink(request)) ||
  (hasOnlyAnalytics(request) && !request.headers.authorization);

/** Even where an exception gives members the page for guests, they must not keep it in the store themselves. */
function lockout(
  { page, direct, arrivals, others, recording, startedAt, request, received, visit }: Case,
  sources: readonly Arrival[],
): string | undefined {
  const { rule, personal } = page;
  if (
    rule.stripCookies ||
    rule.key ||
    rule.authorize ||
    passesForGuest(request) ||
    !personal.includes('body')
  )
    return undefined;
  if (direct.some(({ member }) => !member) || sources.some(({ whole }) => whole.member)) return undefined;
  // A marker believes an origin that calls a member's page shareable, and gives it the validator of the public one.
  // The member then counts as a guest, also in the demand for later editions.
  const validators = arrivals
    .filter((one) => !one.whole.member)
    .map(validatorOf)
    .filter(Boolean);
  if (arrivals.some((one) => one.whole.member && isStorable(one) && validators.includes(validatorOf(one))))
    return undefined;
  const keptMs = REFRESHED_LIFETIMES * (Math.max(...sources.map(lifetimeMs)) + page.thinkMs) + SLACK_MS;
  // Presage fetches a purged page again as a guest.
  const writes = arrivals.filter(({ request, status }) => !isSafe(request) && status < 400);
  const purges = [...recording.purges.filter((one) => one.page === page), ...writes];
  const followsPurge = ({ at, request }: Arrival) =>
    !request.headers[EXCHANGE_ID] && purges.some((purge) => purge.at < at && startedAt < purge.at + keptMs);
  if (sources.some(followsPurge)) return undefined;
  const guests = others.filter(
    (other) =>
      passesForGuest(other.request) ||
      !representationOf(recording, page, other.request, other.endedAt).member,
  );
  if (guests.some(({ endedAt }) => endedAt + keptMs > startedAt)) return undefined;
  // The misses of members are demand, which may renew a copy that nobody has read. One that only they have read must expire.
  const sourceOf = (exchange: Exchange) => exchange.received?.headers[ARRIVAL_ID];
  const wasRenewed = others.some(
    (other) =>
      other.visit.person.pop === visit.person.pop &&
      sourceOf(other) !== received?.headers[ARRIVAL_ID] &&
      other.received?.stamps.some(({ owner }) => owner === NOBODY) &&
      other.received.status < 300 &&
      guests.every((guest) => guest.endedAt < other.startedAt && sourceOf(guest) !== sourceOf(other)),
  );
  return wasRenewed ? 'lockout: a member gets the page for guests long after the last guest' : undefined;
}
