import type { Revision } from '../editions.ts';
import { cacheStatusOf, type Event, type Exchange, overlap, revisionsOf } from '../history.ts';
import type { File } from '../plot.ts';
import type { Evidence } from './evidence.ts';
import { isCutOff } from './refusals.ts';

// Age: an edition is served only within its lifetime, and not after a purge or a write. Once a PoP has stored a newer one, no
// later request there gets an older one.

/** Time that a write takes to reach the other PoPs, ms. */
const REPORT_MS = 2_000;
/** Time that two PoPs take to connect again, and to exchange what they have missed, ms. */
const RECONNECT_MS = 3_000;
/** `Date` and `Age` count whole seconds. */
export const ROUNDING_MS = 2_000;
const STALE_IF_ERROR_MS = 3_600_000;

export const hasSameValidator = ({ validator }: File, one: Revision, other: Revision): boolean =>
  (validator === 'strong' || validator === 'kept') && one.validatorOf.number === other.validatorOf.number;

const popOf = ({ action }: Event): number | undefined => ('pop' in action ? action.pop : undefined);

/** Returns the writes and purges for a URL that have followed a revision, and are due at a request's PoP by a time. */
function invalidationsOf(evidence: Evidence, { path, visit }: Exchange, old: Revision, at: number): Event[] {
  const replacedAt = revisionsOf(evidence.history, path).find(({ number }) => number > old.number)?.at ?? at;
  return evidence.history.events.filter((event) => {
    if (event.path !== path || !event.isConfirmed) return false;
    if (event.action.type === 'purge') return event.start > replacedAt && event.end < at;
    return event.end > replacedAt && event.end + (popOf(event) === visit.pop ? 0 : REPORT_MS) < at;
  });
}

/** Names what the cluster has seen since a revision, by a time, after which an equal validator proves nothing. */
export function endOfTrust(
  evidence: Evidence,
  exchange: Exchange,
  old: Revision,
  at: number,
): string | undefined {
  const revisions = revisionsOf(evidence.history, exchange.path);
  if (revisions.some((one) => one.isMoved && one.number > old.number && one.at < at))
    return 'a move of the origin';
  const [event] = invalidationsOf(evidence, exchange, old, at).filter(
    ({ action }) => action.type !== 'purge' || !action.isSoft,
  );
  if (!event) return undefined;
  const { action } = event;
  const what = action.type === 'write' && action.isOfDirectory ? 'write to a directory' : action.type;
  return `a ${what}${hasMissed(evidence, exchange, event) ? ' that its PoP has missed' : ''}`;
}

/** Whether the PoP of a request was down when an event was due there. */
const hasMissed = (evidence: Evidence, { visit, start }: Exchange, event: Event): boolean =>
  evidence
    .during({ start: event.start, end: Math.min(start, event.end + REPORT_MS) }, ['crash'], RECONNECT_MS)
    .some((crash) => popOf(crash) === visit.pop);

/** Whether a request's PoP may serve what it has, because no word of the event's PoP could reach it. */
function isOutOfTouch(evidence: Evidence, exchange: Exchange, event: Event): boolean {
  const { visit, start } = exchange;
  const issuer = popOf(event);
  const separates = (one: Event) =>
    popOf(one) === issuer || (one.action.type === 'partition' && popOf(one) === visit.pop);
  const separations = evidence
    .during({ start: event.start, end: event.end + REPORT_MS }, ['crash', 'partition'], RECONNECT_MS)
    .filter((one) => separates(one) && start < one.end + RECONNECT_MS);
  return evidence.exceptions.excuse(6, {
    isCutOff: issuer !== visit.pop && separations.length > 0,
    hasJustStarted: evidence
      .during({ start: Math.min(event.start, ...separations.map((one) => one.start)), end: start }, ['crash'])
      .some((crash) => popOf(crash) === visit.pop),
    hasStaleIfError: evidence.setup.site.staleIfError !== undefined,
    reachesOrigin: !isOriginFailing(evidence, exchange),
  });
}

/** An origin that is down records no fetch. */
const isOriginFailing = (evidence: Evidence, exchange: Exchange): boolean =>
  evidence.hasNoOrigin(exchange) ||
  isCutOff(evidence, exchange) ||
  evidence.fetchesOf(exchange).some((fetch) => fetch.fault && overlap(fetch, exchange));

/** Returns the time from which the edition of a response is certainly stored, if it ever is. */
function storedAt(evidence: Evidence, exchange: Exchange): number {
  const { head, end, ending, file } = exchange;
  const status = cacheStatusOf(exchange);
  if (head && /; hit|fwd=partial; (?!.*(?:fwd-status|detail=(?:small-range|range-ahead)))/.test(status))
    return head.at;
  const isWhole =
    (head?.status === 200 && ending === 'whole') ||
    (evidence.isSliced(file) && evidence.isAnonymous(exchange));
  const isDisturbed = evidence.during(exchange, ['write', 'purge', 'shortage'], REPORT_MS).length > 0;
  return head && /; stored/.test(status) && isWhole && !isDisturbed ? end + 500 : Number.POSITIVE_INFINITY;
}

/** Whether the PoP of a request has stored a newer edition for it, and cannot have lost that. */
function hasNewer(evidence: Evidence, exchange: Exchange, successor: Revision): boolean {
  const { start, visit } = exchange;
  const crashes = evidence.during({ start: successor.at, end: start }, ['crash']);
  const isWithdrawn = evidence
    .fetchesOf(exchange)
    .some(
      (one) => one.pop === visit.pop && one.status === 404 && one.start > successor.at && one.end < start,
    );
  if (evidence.mayEvict || isWithdrawn || crashes.some((crash) => popOf(crash) === visit.pop)) return false;
  return evidence.exchangesOf(exchange).some(
    (other) =>
      other.visit.pop === visit.pop &&
      other.visit.person === visit.person &&
      other.visit.extra === visit.extra &&
      // Each device has a variant of its own.
      (visit.extra !== 'x-device' || evidence.isAnonymous(exchange) || other.visit.client === visit.client) &&
      storedAt(evidence, other) < start &&
      other.runs[0]?.editions.every(({ revision }) => revision.number >= successor.number),
  );
}

/** Returns why a request must not get the revision `served`, which `successor` has replaced. */
export function whyOutdated(
  evidence: Evidence,
  exchange: Exchange,
  served: Revision,
  successor: Revision,
): string | undefined {
  const { start, path, file } = exchange;
  const { exceptions, setup, history } = evidence;
  if (successor.at > start) return undefined;
  const isTrusted = () =>
    exceptions.excuse(2, {
      hasEqualStrongValidators: hasSameValidator(file, served, successor),
      hasEqualSizes: !file.grows,
      isEnded: endOfTrust(evidence, exchange, served, start) !== undefined,
    });
  const due = invalidationsOf(evidence, exchange, served, start);
  const ignored = due.find((event) => !isOutOfTouch(evidence, exchange, event));
  if (ignored) {
    const same = hasSameValidator(file, served, successor) ? ' with the same ETag' : '';
    const what = `an edition${same} is served after a ${ignored.action.type}`;
    const isOfDirectory = ignored.action.type === 'write' && ignored.action.isOfDirectory;
    const circumstance = hasMissed(evidence, exchange, ignored) ? ', by a PoP that was down' : '';
    return isTrusted() ? undefined : `${what}${isOfDirectory ? ' to its directory' : ''}${circumstance}`;
  }
  if (hasNewer(evidence, exchange, successor))
    return isTrusted() ? undefined : 'an older edition returns after a newer one';
  // A preset takes no file with a date to stay unchanged for longer than it has been.
  // The edition of a mirror has its own, older date.
  const isMirrored = exchange.runs[0]?.editions.some((edition) => edition.isMirrored);
  const isGuessed =
    file.lifetime === 'unstated' && !setup.site.lifetime && file.validator === 'date' && !isMirrored;
  const lifetimeMs = Math.min(
    evidence.lifetimeMsOf(file) ?? 0,
    isGuessed ? successor.at - served.at + 1_000 : Number.POSITIVE_INFINITY,
  );
  // The time that the origin takes for a head does not count against its lifetime.
  const wayMs = setup.thinkMs + 2 * Math.max(...setup.originMs);
  const overdueMs = start - successor.at - lifetimeMs - wayMs - ROUNDING_MS;
  if (overdueMs <= 0) {
    const isLost = (write: Event) =>
      write.path === path && !write.isConfirmed && write.start <= successor.at && write.end < start;
    const writes = history.events.filter(({ action }) => action.type === 'write');
    exceptions.excuse(7, {
      isWriteLost: writes.some((write) => isLost(write) && successor.at < write.end + wayMs),
    });
    return undefined;
  }
  const isExcused =
    exceptions.excuse(3, {
      overdueMs,
      whileRevalidateMs: 0,
      ifErrorMs: setup.site.staleIfError ? STALE_IF_ERROR_MS : 0,
      isOriginFailing: isOriginFailing(evidence, exchange),
    }) || isTrusted();
  return isExcused ? undefined : 'an expired edition is served';
}
