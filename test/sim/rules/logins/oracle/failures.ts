/** No request may fail that would have worked directly from its own PoP, unless the origin has failed that very request. */
import { ARRIVAL_ID, EXCHANGE_ID } from '../../history.ts';
import { accepts, isSafe, rangeOf } from '../../oracle/http.ts';
import type { Arrival } from '../record.ts';
import { type Case, deathsOf, isAbandoned, SLACK_MS, wouldFailDirectly } from './case.ts';
import { isSameByValidator } from './excuses.ts';
import { isAnonymous, isShareable, lifetimeMs } from './sharing.ts';

/** `http.collapseTimeout`, ms. */
const LOCK_MS = 5_000;
/** Longer than any wait for locks and dead peers, but shorter than the timeout of a request that hangs, ms. */
const PATIENCE_MS = 50_000;

/** Whether the status comes from a fault, and not from the application. */
export function isError(one: Case): boolean {
  const { received } = one;
  return (
    sourceOf(one)?.fault === 'refused' ||
    ![200, 206, 302, 304, 401, 402, 403, 404, 412].includes(received?.status ?? 0)
  );
}

export function failure(one: Case): string | undefined {
  const { received, own, startedAt, endedAt } = one;
  const deaths = deathsOf(one);
  if (isAbandoned(one)) return undefined;
  if (endedAt === Number.POSITIVE_INFINITY) return 'failure: a request never ends';
  if (wouldFailDirectly(one) || own.some(({ fault }) => fault && fault !== 'refused')) return undefined;
  const faults = one.arrivals.filter(({ fault }) => fault);
  const causes = [
    faults.some(({ fault }) => fault === 'refused') && ', while the origin refuses another PoP',
    faults.length > 0 && ', after the origin has failed another one',
    deaths.length > 0 && ', after the death of a peer',
  ];
  const cause = causes.find(Boolean) ?? '';
  if (!received || isError(one))
    return `failure: a request gets ${received?.status ?? 'no response'}${cause}`;
  // A response with a new session names its own picture, so it has other bytes.
  const differs = one.page.hasPicture && one.caused.some(({ headers }) => 'set-cookie' in headers);
  const isOnlySource =
    differs ||
    isVersionGone(one) ||
    isBrokenAfterWrite(one) ||
    getsOnlyOwnResponses(one) ||
    hasPersonalSource(one);
  const needsFirstSource = isOnlySource && (deaths.length > 0 || mayReadAlong(one));
  if (!received.isWhole) return needsFirstSource ? undefined : `failure: a download is cut${cause}`;
  // The reader of a stalled body tries one other source. If that has other bytes, it waits, and spares the origin.
  if ((needsFirstSource || hasRival(one)) && faults.some(({ fault }) => fault === 'stall')) return undefined;
  const ownMs = own.reduce((sum, { thinkMs }) => sum + thinkMs, 0);
  return endedAt - startedAt - ownMs > PATIENCE_MS
    ? `failure: a request waits for a timeout${cause}`
    : undefined;
}

/** Whether the client's body has stalled, and the cache may have offered it another person's page as the next source. */
function hasRival(one: Case): boolean {
  const source = sourceOf(one);
  return (
    source?.fault === 'stall' &&
    mayReadAlong(one) &&
    one.arrivals.some(
      (other) => other.whole.member !== source.whole.member && isShareable(other) && other.at < one.endedAt,
    )
  );
}

const sourceOf = ({ recording, received }: Case): Arrival | undefined =>
  recording.arrivals[Number(received?.headers[ARRIVAL_ID])];

/** Only a body with a strong validator, or a segment, may reach others before its end. */
function mayReadAlong(one: Case): boolean {
  const headers = sourceOf(one)?.whole.headers ?? {};
  return (
    (headers.etag?.startsWith('"') ?? headers['last-modified'] !== undefined) ||
    (one.recording.plot.site.preset === 'hls' && one.received?.headers['content-type'] !== 'text/html')
  );
}

/** A second request of a person could have effects that its client never learns, so such a body ends with its source. */
function hasPersonalSource(one: Case): boolean {
  const source = sourceOf(one);
  return source !== undefined && !isShareable(source) && !isAnonymous(source.request);
}

/** A response never mixes versions, so it is cut if the origin no longer gives its client the one that it began with. */
function isVersionGone(one: Case): boolean {
  const source = sourceOf(one);
  return source !== undefined && one.direct.some(({ stamp }) => stamp !== source.whole.stamp);
}

/** Whether the source has broken, and a write has ended the trust in its validator. Another response may have other bytes. */
function isBrokenAfterWrite(one: Case): boolean {
  const source = sourceOf(one);
  const since = source?.fault ? source.at : Number.POSITIVE_INFINITY;
  return one.arrivals.some(({ request, status, at }) => !isSafe(request) && status < 400 && at > since);
}

/**
 * An ETag proves nothing across requesters, so a member's unshareable response cannot continue a shared body. It is the only
 * one for a listed address, and after the origin has begun to refuse guests.
 */
function getsOnlyOwnResponses({ page, own }: Case): boolean {
  const successes = own.filter(({ whole }) => whole.status === 200);
  return (
    (page.logins.includes('address') || successes.length < own.length) &&
    successes.length > 0 &&
    successes.every((one) => one.whole.member && !isShareable(one))
  );
}

/** Whether the origin has called each part of a body shareable, and their validators make them one. */
function isDeclaredOne(one: Case): boolean {
  const { received, arrivals } = one;
  const [first, ...others] = (received?.stamps ?? []).map(({ text }) =>
    arrivals.findLast((arrival) => arrival.whole.stamp === text && isShareable(arrival)),
  );
  return !!first && others.every((other) => other && isSameByValidator(one, first, other));
}

export function corruption(one: Case): string | undefined {
  const { received, request, page } = one;
  if (!received || request.method === 'HEAD' || ![200, 206].includes(received.status)) return undefined;
  const { status, headers, stamps, bytes, isIntact, isWhole } = received;
  if (!accepts(request, headers['content-encoding'] ?? 'identity'))
    return 'corruption: a body has a coding that its client does not accept';
  if (stamps.length > 1) return isDeclaredOne(one) ? undefined : 'corruption: a body mixes two versions';
  if (!isWhole) return undefined;
  const range = status === 206 ? rangeOf(request) : undefined;
  const [start, end] = [range?.start ?? 0, Math.min(page.bytes, range?.end ?? page.bytes)];
  const isPlaced = status === 200 || headers['content-range'] === `bytes ${start}-${end - 1}/${page.bytes}`;
  return isIntact && isPlaced && bytes === end - start ? undefined : 'corruption: a body has wrong bytes';
}

/** Guests who ask one PoP at the same time for a page that all may share must not each reach a healthy origin. */
export function stampede(one: Case): string | undefined {
  const { page, own, arrivals, steps, others, recording } = one;
  const [last] = own;
  if (!last || page.rule.authorize || !page.hasLength || page.thinkMs > LOCK_MS - SLACK_MS) return undefined;
  if (page.preset === 'wordpress' && page.path.endsWith('.php')) return undefined;
  if (recording.plot.steps.some(({ type }) => type === 'kill')) return undefined;
  if (
    steps.some(
      (step) =>
        step.type === 'slow' ||
        (step.type === 'purge' && step.by !== 'other tag') ||
        (step.type === 'visit' && !isSafe(step)),
    )
  )
    return undefined;
  const ofGuests = arrivals.filter(({ request }) => isAnonymous(request));
  const isReusable = ofGuests.every(
    (arrival) =>
      arrival.status === 404 ||
      (isShareable(arrival) && !arrival.whole.headers.vary && lifetimeMs(arrival) >= SLACK_MS),
  );
  if (!isReusable || arrivals.some(({ fault }) => fault)) return undefined;
  const guests = [one, ...others].filter(
    ({ request, visit }) =>
      isAnonymous(request) && visit.person.pop === one.visit.person.pop && visit.method === 'GET',
  );
  // The 404 for a range is not stored, so those who have waited for it ask by themselves.
  const refusals = ofGuests.filter(({ status, request }) => status === 404 && request.headers.range);
  const plain = guests.filter(
    ({ visit, startedAt, endedAt }) =>
      !visit.leavesMs &&
      Object.keys(visit.headers).length === 0 &&
      !refusals.some(({ at }) => startedAt <= at + page.thinkMs && at < endedAt),
  );
  // The lock ends, also if a parent has kept the first request waiting.
  if (guests.some(({ startedAt, endedAt }) => startedAt + LOCK_MS <= last.at && last.at < endedAt))
    return undefined;
  const together = ofGuests.filter(
    ({ at, whole, request }) =>
      whole.status === 200 &&
      !request.headers.range &&
      at <= last.at &&
      last.at < at + page.thinkMs &&
      plain.some(({ id }) => id === request.headers[EXCHANGE_ID]),
  );
  return together.length > 2 ? 'stampede: a crowd of guests reaches the origin' : undefined;
}
