/** Compares each response with that of the origin without a cache. Only `test/sim/exceptions.ts` excuses a difference. */
import type { ClientResponse } from '../../world/client.ts';
import { EPOCH_MS } from '../../world/clock.ts';
import { type Arrival, type Exchange, hasOutage, pathOf, type Response } from '../history.ts';
import { COVERED_PREFIX, PRESETS, SHELTERED_MS, SHELTERED_PREFIX } from '../settings.ts';
import { deadlineOf, type Evidence, type Rule, TRAVEL_MS } from './evidence.ts';
import { differenceFrom, directiveOf, hasDirective, hasSession, staleMs, varyOf } from './http.ts';

/** No preset gives a page a longer lifetime, and no run lasts as long, ms. */
const PRESET_MS = 600_000;
/** Dates count whole seconds. */
const SECOND_MS = 1_000;
/** Fields that speak for all of a host, which the origin of a folder does not own. */
const OF_HOST = ['strict-transport-security', 'clear-site-data', 'alt-svc'];

type Source = Arrival & { readonly response: Response };

export const reference: Rule = function* (evidence) {
  for (const exchange of evidence.history.exchanges) {
    const what = whyHarmful(exchange, evidence) ?? whyWrong(exchange, evidence);
    if (what) yield { what, exchange };
  }
};

function whyHarmful(exchange: Exchange, evidence: Evidence): string | undefined {
  const { resource, hasLeft, endedAt, received } = exchange;
  const isLate = ({ isDelivered, answeredAt }: Arrival) => isDelivered && answeredAt > endedAt + TRAVEL_MS;
  if (hasLeft && resource.eventMs && evidence.arrivalsOf(exchange).some(isLate))
    return 'a long poll took a message after its client had left';
  if (!resource.isInFolder) return undefined;
  if (OF_HOST.some((name) => received?.headers.has(name)))
    return 'the origin of a folder spoke for the whole host';
  return /^__Host-(?!.*; Path=\/(?:;|$))/.test(received?.headers.get('set-cookie') ?? '')
    ? 'a cookie has a path that browsers refuse'
    : undefined;
}

function whyWrong(exchange: Exchange, evidence: Evidence): string | undefined {
  const { received, request, resource, startedAt, endedAt } = exchange;
  const { exceptions, history } = evidence;
  if (resource.isClosed)
    return exceptions.excuse(4, { isWritten: (received?.status ?? 0) >= 400 })
      ? undefined
      : 'a client got a file that a base path or a rule keeps from it';
  const source = evidence.sourceOf(exchange) as Source | undefined;
  // Whole and Reached judge the others.
  if (!received?.whole || !source?.response) return undefined;
  if (received.status === history.settings.outage.status && evidence.meetsOutage(exchange)) return undefined;
  const shows = (response: Response) => !differenceFrom(response, request, received);
  const moments = [startedAt, endedAt, ...(source.at >= startedAt ? [source.at] : [])];
  const isDue = (at: number) => !hasOutage(history, request, at) && shows(evidence.direct(exchange, at));
  if (moments.some(isDue)) return undefined;
  if (differenceFrom(source.response, request, received) === 'digest')
    return 'a range has the checksum of its whole file';
  const isOwn =
    shows(evidence.direct(exchange, source.at)) ||
    exceptions.excuse(4, { isWritten: shows(evidence.expected(exchange, source.at)) });
  return (
    (isOwn ? undefined : whyNotOwn(exchange, received, source, evidence)) ??
    whyOutdated(exchange, source, evidence)
  );
}

function whyNotOwn(
  exchange: Exchange,
  received: ClientResponse,
  source: Source,
  evidence: Evidence,
): string | undefined {
  const { request, resource, address } = exchange;
  const { response } = source;
  if (differenceFrom(response, request, received))
    return isConfirmed(exchange, received, source, evidence)
      ? undefined
      : 'a client got a response that the origin has not confirmed';
  if (followsOwnWrite(exchange, source, evidence))
    return 'a member got the page for guests, which Presage had fetched after its write';
  const sent = { ...request.headers, 'x-forwarded-for': address } as Record<string, string>;
  const isSameUrl =
    decodeURIComponent(source.request.target) === decodeURIComponent(evidence.intended(exchange).target);
  const isForAll = isSameUrl && !hasDirective(response, 'private', 'no-store');
  const { exceptions, history } = evidence;
  const isExcused =
    exceptions.excuse(1, {
      hasStatedLifetime:
        isSameUrl &&
        (statedMs(response) ?? 0) + staleMs(response, 'while-revalidate') + staleMs(response, 'if-error') > 0,
      isPrivate: hasDirective(response, 'private', 'no-store'),
      hasFittingVary: varyOf(response).some(
        (name) => name !== 'accept-encoding' && source.request.headers[name] !== sent[name],
      ),
    }) ||
    exceptions.excuse(4, {
      isWritten:
        isForAll &&
        history.settings.heuristic > 0 &&
        !PRESETS[request.host] &&
        evidence.lifetimeOf(source) > 0,
    }) ||
    exceptions.excuse(5, { preset: PRESETS[request.host], cause: isForAll ? resource.overruled : undefined });
  return isExcused ? undefined : `a client got a ${received.status} that the origin would not have given it`;
}

function statedMs(response: Response): number | undefined {
  const seconds = directiveOf(response, 's-maxage') ?? directiveOf(response, 'max-age');
  return hasDirective(response, 'no-cache') ? 0 : seconds && 1_000 * seconds;
}

/** Whether a client has got an earlier body, which has the validator of its source. */
function isConfirmed(
  { request }: Exchange,
  received: ClientResponse,
  source: Source,
  evidence: Evidence,
): boolean {
  const earlier = evidence
    .arrivalsFor(source.resource)
    .findLast(
      ({ at, response }) => at < source.at && response && !differenceFrom(response, request, received),
    );
  if (!earlier?.response) return false;
  const validatorOf = ({ headers }: Response) => headers.etag ?? headers['last-modified'];
  const validator = validatorOf(earlier.response);
  // A validator that is made of the time of a change is weak within that second.
  const isStrong = !validator?.startsWith('W/') && !(fileAgeMs(earlier as Source) < SECOND_MS);
  return evidence.exceptions.excuse(2, {
    hasEqualStrongValidators:
      validator !== undefined && isStrong && validator === validatorOf(source.response),
    hasEqualSizes: earlier.response.body.length === source.response.body.length,
    isEnded: evidence.changesOf(source.resource).some(({ at }) => earlier.at < at && at <= source.at),
  });
}

/** Returns the time since the date of a file, or NaN if it has none. */
const fileAgeMs = ({ at, response }: Source): number =>
  EPOCH_MS + at - Date.parse(response.headers['last-modified'] ?? '');

/** Whether Presage has fetched a page on its own after the write of this session, and no guest has wanted it since. */
function followsOwnWrite(exchange: Exchange, source: Source, evidence: Evidence): boolean {
  const { request, resource, address, endedAt } = exchange;
  const write = evidence
    .changesOf(resource)
    .findLast(({ write, at }) => write?.address === address && at < source.at);
  const isGuest = (one: Exchange) =>
    !hasSession(one.request) && one.endedAt > (write?.at ?? 0) && one.startedAt < endedAt;
  return (
    !!write &&
    hasSession(request) &&
    !evidence.causeOf(source) &&
    !evidence.exchangesFor(resource).some(isGuest)
  );
}

function lifetimeMsOf(source: Source, evidence: Evidence): number {
  const { request, response, resource, at } = source;
  const stated = statedMs(response);
  if (stated !== undefined || !PRESETS[request.host] || resource?.isInFolder)
    return request.target.startsWith(COVERED_PREFIX) ? (stated ?? 3_000) : evidence.lifetimeOf(source);
  // A preset knows neither when a link expires, nor that a file will stay unchanged for longer than it has been.
  if (resource?.isSigned) return 0;
  const first = evidence.arrivalsFor(resource).find((one) => one.response?.body.equals(response.body))!;
  return Math.min(PRESET_MS, SECOND_MS + (Math.max(fileAgeMs(source), at - first.at) || PRESET_MS));
}

function whyOutdated(exchange: Exchange, source: Source, evidence: Evidence): string | undefined {
  const { request, resource, pop, startedAt } = exchange;
  const { exceptions } = evidence;
  if (
    evidence
      .changesOf(resource)
      .some((change) => source.at < change.at && deadlineOf(change, pop) <= startedAt)
  )
    return 'a client got a response from before a write or a purge';
  const overdueMs = startedAt - source.answeredAt - lifetimeMsOf(source, evidence) - TRAVEL_MS;
  const isExcused =
    overdueMs <= 0 ||
    exceptions.excuse(3, {
      overdueMs,
      whileRevalidateMs: staleMs(source.response, 'while-revalidate'),
      ifErrorMs: pathOf(request.target).startsWith(SHELTERED_PREFIX)
        ? SHELTERED_MS
        : staleMs(source.response, 'if-error'),
      isOriginFailing: evidence.meetsOutage(exchange),
    }) ||
    exceptions.excuse(5, { preset: PRESETS[request.host], cause: resource.overruled });
  return isExcused ? undefined : 'a client got a response that had expired';
}
