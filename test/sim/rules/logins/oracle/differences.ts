/** A response that the origin has not sent for this very request must be a stored one that this client may get at this time. */
import { ARRIVAL_ID, EXCHANGE_ID } from '../../history.ts';
import { representationOf } from '../application.ts';
import type { Arrival, Exchange, Received, Representation } from '../record.ts';
import { type Case, SLACK_MS, wouldFailDirectly } from './case.ts';
import { isError } from './failures.ts';
import {
  forbidsStale,
  formsOf,
  isAnonymous,
  isAnswered,
  isSigned,
  isStorable,
  lifetimeMs,
  mayServe,
  says,
  staleMs,
} from './sharing.ts';

/** Refreshes end at most four lifetimes after the last request, and the last of them is fresh for another one. */
const REFRESHED_LIFETIMES = 5;

function shows({ status, stamps }: Received, whole: Representation): boolean {
  const isSuccess = status === 206 || status === 304;
  return (isSuccess ? 200 : status) === whole.status && stamps.every(({ text }) => text === whole.stamp);
}

const validatorOf = ({ whole }: Arrival) => whole.headers.etag ?? whole.headers['last-modified'];
const answeredAt = ({ at, page }: Arrival): number => at + page.thinkMs;

export function difference(one: Case): string | undefined {
  const { received, direct, arrivals, request, page, recording, startedAt } = one;
  if (!received?.isWhole || isError(one)) return undefined;
  const isRight = direct.some((whole) => shows(received, whole));
  if (isRight && one.own.some(({ whole }) => shows(received, whole))) return undefined;
  if (page.rule.authorize && received.status < 300 && !wasAuthorized(one))
    return 'leak: a client that the origin refuses gets the page';
  const sources = arrivals.filter((arrival) => shows(received, arrival.whole) && mayServe(arrival, request));
  if (sources.length === 0)
    return isDueToKey(one, received)
      ? undefined
      : `difference: a client gets a ${received.status} that is not meant for it`;
  // The origin renews a stored response by naming its validator, whichever body it would have sent.
  if (one.own.some(({ status }) => status === 304)) return undefined;
  const renewals = sources.flatMap((source) =>
    arrivals
      .filter((later) => later.at > source.at && validatorOf(later) === validatorOf(source))
      .filter(
        (later) => (later.status !== 200 || later.request.method === 'HEAD') && mayServe(later, request),
      )
      .flatMap((later) => [later, { ...later, whole: source.whole }]),
  );
  const purges = recording.purges.filter(
    (purge) => purge.page === page && purge.by !== 'other tag' && !purge.isSoft && purge.endedAt < startedAt,
  );
  const valid = [...sources, ...renewals].filter((source) => purges.every(({ at }) => at <= source.at));
  if (valid.length === 0) return 'stale: a client gets a purged response';
  const overdueMs = (source: Arrival) => startedAt - answeredAt(source) - lifetimeMs(source) - SLACK_MS;
  if (valid.some((source) => overdueMs(source) <= 0 || isArriving(one, source)))
    return isRight ? undefined : lockout(one, valid);
  const usable = valid.filter(
    (source) => overdueMs(source) <= staleMs(source, 'while-revalidate') || coversError(one, source),
  );
  if (usable.length === 0)
    return `stale: a client gets an expired response${isSigned(request) ? ' for a signed link' : ''}`;
  return isWithdrawn(one, usable) ? 'stale: a client gets a withdrawn response' : undefined;
}

/** A PoP remembers a permission for longer than a plot lasts. */
const wasAuthorized = ({ recording, page, request, startedAt }: Case): boolean =>
  [startedAt, ...recording.arrivals.filter((one) => one.page === page).map(({ at }) => at)].some(
    (at) => representationOf(recording.plot, page, request, at).status === 200,
  );

/** Whether the origin has answered the client's own request without the cookies that `key.cookies` removes. */
const isDueToKey = ({ own, page, request }: Case, received: Received): boolean =>
  own.some(
    (arrival) =>
      shows(received, arrival.whole) &&
      formsOf(page, request).some(({ cookie }) => cookie === arrival.request.headers.cookie),
  );

/** Whether the client has come while another one was still reading this response from the origin. */
const isArriving = ({ others, startedAt }: Case, { request, fault }: Arrival): boolean =>
  !fault && others.some(({ id, endedAt }) => id === request.headers[EXCHANGE_ID] && startedAt <= endedAt);

function coversError(one: Case, source: Arrival): boolean {
  const { arrivals, page, request } = one;
  const { headers } = source.whole;
  const hasFailed = wouldFailDirectly(one) || arrivals.some(({ fault, at }) => fault && at >= source.at);
  if (!hasFailed || forbidsStale(headers)) return false;
  return (
    Boolean(page.rule.staleIfError) ||
    staleMs(source, 'if-error') > 0 ||
    !(isSigned(request) || says(headers, 's-maxage'))
  );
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
        other.visit.method !== 'POST' &&
        other.received?.isWhole &&
        other.received.headers[ARRIVAL_ID] === String(arrival.id),
    );
  const holders = sources
    .flatMap(readersOf)
    .filter(isPlain)
    .map(({ visit }) => visit.person.pop);
  const expiry = Math.max(...sources.map((source) => answeredAt(source) + lifetimeMs(source))) + SLACK_MS / 2;
  return (
    !page.rule.authorize &&
    arrivals
      .filter((later) => later.at > expiry && isAnswered(later) && isWithdrawal(later))
      .flatMap(readersOf)
      .some(
        ({ visit, request, endedAt }) =>
          holders.includes(visit.person.pop) &&
          sources.every((source) => source.whole.status === 200 && mayServe(source, request)) &&
          endedAt + SLACK_MS < startedAt,
      )
  );
}

/** Members may get the page for guests while guests keep it in the store, but must not keep it there themselves. */
function lockout(
  { page, direct, arrivals, others, recording, startedAt, request }: Case,
  sources: readonly Arrival[],
): string | undefined {
  const { rule, personal } = page;
  if (rule.stripCookies || rule.key || rule.authorize || isAnonymous(request) || !personal.includes('body'))
    return undefined;
  if (direct.some(({ member }) => !member) || sources.some(({ whole }) => whole.member)) return undefined;
  // A marker believes an origin that calls a member's page shareable, and gives it the validator of the public one.
  const validators = sources.map(validatorOf).filter(Boolean);
  if (arrivals.some((one) => one.whole.member && isStorable(one) && validators.includes(validatorOf(one))))
    return undefined;
  const keptMs = REFRESHED_LIFETIMES * (Math.max(...sources.map(lifetimeMs)) + page.thinkMs) + SLACK_MS;
  const hasGuests = others.some(
    (other) =>
      other.endedAt + keptMs > startedAt &&
      (isAnonymous(other.request) ||
        !representationOf(recording.plot, page, other.request, other.endedAt).member),
  );
  return hasGuests ? undefined : 'lockout: a member gets the page for guests long after the last guest';
}
