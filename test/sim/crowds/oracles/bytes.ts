import { type Edition, editionFor, PREVIEW_BYTES, type Revision } from '../editions.ts';
import { cacheStatusOf, type Exchange, overlap, revisionsOf } from '../history.ts';
import { about, type Evidence, type Finding } from './evidence.ts';
import { isCutOff } from './refusals.ts';

// Bytes: a body is one edition, which is meant for its requester and not outdated. Once a PoP has stored a newer one, no
// later request there gets an older one.

/** Time after which the other PoPs follow a write, ms. */
const REPORT_MS = 2_000;
/** `Date` and `Age` count whole seconds. */
const ROUNDING_MS = 2_000;

export function* judgeBytes(evidence: Evidence): Generator<Finding> {
  const { exchanges, fetches, counts, revisions } = evidence.history;
  for (const exchange of exchanges) {
    const finding = ofBody(evidence, exchange);
    if (finding) yield finding;
  }
  for (const { server, person, path } of fetches)
    if (server === 'second' && evidence.setup.second !== 'spare' && person !== 'guest')
      yield { what: 'a credential has reached another host', detail: `that of ${person}`, path };
  const doubts = [...counts.keys()].filter((name) => /^audits_total .* (?:different|forged)$/.test(name));
  if (doubts.length > 0 && revisions.size === 0)
    yield { what: 'an audit contradicts an honest PoP', detail: doubts.join(', ') };
}

function ofBody(evidence: Evidence, exchange: Exchange): Finding | undefined {
  const { runs, bytes, offset, ending, head, read, file, visit } = exchange;
  const [run] = runs;
  if (!run) return undefined;
  if (runs.some(({ editions }) => editions.length === 0))
    return about(exchange, 'a body has bytes that no origin has sent');
  if (runs.length > 1)
    return isFooled(evidence, exchange) ? undefined : about(exchange, 'a body mixes two editions');
  const { start = 0, end = Number.POSITIVE_INFINITY } = (head?.status === 206 && read.range) || {};
  const isAsAsked = ({ size }: Edition) => ending !== 'whole' || offset + bytes === Math.min(size, end);
  if (offset !== start || !run.editions.some(isAsAsked))
    return about(exchange, 'a body is not the requested part');
  const isGuests = file.audience === 'preview' && visit.person === 'guest';
  if (isGuests && offset + bytes > PREVIEW_BYTES && !run.editions.some(({ isMirrored }) => isMirrored))
    return about(exchange, 'a guest gets more than the preview');
  const faults = run.editions.map((edition) => faultOf(evidence, exchange, edition));
  return faults.includes(undefined) ? undefined : about(exchange, faults[0] ?? '');
}

/** Whether a write has kept the validator during a response. Without a cache, a download that resumes would be mixed too. */
function isFooled(evidence: Evidence, exchange: Exchange): boolean {
  // A PoP that was down learns of those writes only after its start.
  const downtimes = evidence
    .during(exchange, ['crash'], REPORT_MS)
    .filter(({ action }) => 'pop' in action && action.pop === exchange.visit.pop);
  const writes = [exchange, ...downtimes].flatMap((time) => evidence.during(time, ['write'], REPORT_MS));
  return exchange.file.validator === 'kept' && writes.some(({ path }) => path === exchange.path);
}

function faultOf(evidence: Evidence, exchange: Exchange, edition: Edition): string | undefined {
  const revisions = revisionsOf(evidence.history, exchange.path);
  const { person } = exchange.visit;
  const people = mayGetThatOfGuests(evidence, exchange) ? ([person, 'guest'] as const) : [person];
  const last = revisions.findLastIndex((revision) =>
    people.some((one) => editionFor(evidence.setup, exchange, revision, one)?.name === edition.name),
  );
  if (last < 0)
    return edition.owner ? 'a client gets the bytes of a member' : 'a member gets the bytes of guests';
  const successor = revisions[last + 1];
  return successor && whyOutdated(evidence, exchange, successor);
}

/** A stored 200 of guests is for all clients, unless it has `Vary` or follows a 404 (`docs/reference/sharing.md`). */
function mayGetThatOfGuests(evidence: Evidence, exchange: Exchange): boolean {
  const hasGuests = evidence
    .exchangesOf(exchange)
    .some(({ visit, start }) => visit.person === 'guest' && start <= exchange.end);
  return hasGuests && ['keyed', 'private'].includes(exchange.file.audience);
}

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

/** Returns why a request must not get the edition that `successor` has replaced. */
function whyOutdated(evidence: Evidence, exchange: Exchange, successor: Revision): string | undefined {
  const { start, path, visit, file } = exchange;
  if (successor.at > start) return undefined;
  const hasCrash = evidence.during({ start: successor.at, end: start }, ['crash'], 10_000).length > 0;
  for (const { action, ...event } of evidence.history.events) {
    if (event.path !== path || !event.isConfirmed) continue;
    const isHere = 'pop' in action && action.pop === visit.pop;
    if (action.type === 'purge' && event.start > successor.at && event.end < start)
      return 'a purged edition is served';
    const isReported = event.end + (isHere ? 0 : REPORT_MS) < start && (isHere || !hasCrash);
    if (action.type === 'write' && event.end > successor.at && isReported)
      return 'an edition is served after a write';
  }
  const isStored = evidence.exchangesOf(exchange).some(
    (other) =>
      other.visit.pop === visit.pop &&
      other.visit.person === visit.person &&
      other.visit.extra === visit.extra &&
      // Each device has a variant of its own.
      (visit.extra !== 'x-device' || evidence.isAnonymous(exchange) || other.visit.client === visit.client) &&
      storedAt(evidence, other) < start &&
      other.runs[0]?.editions.every(({ revision }) => revision.number >= successor.number),
  );
  if (isStored && !hasCrash && !evidence.mayEvict) return 'an older edition returns after a newer one';
  // The time that the origin takes for a head does not count against its lifetime.
  const { thinkMs, originMs } = evidence.setup;
  const freshMs = (evidence.lifetimeMsOf(file) ?? 0) + thinkMs + 2 * Math.max(...originMs) + ROUNDING_MS;
  // An origin that is down records no fetch.
  const isFailing =
    evidence.hasNoOrigin(exchange) ||
    isCutOff(evidence, exchange) ||
    evidence.fetchesOf(exchange).some((fetch) => fetch.fault && overlap(fetch, exchange));
  return start > successor.at + freshMs && !isFailing ? 'an expired edition is served' : undefined;
}
