import { editionFor, isInOffice } from '../editions.ts';
import { type Exchange, type Fetch, overlap, revisionsOf } from '../history.ts';
import { KIB, PAGES } from '../plot.ts';
import { about, type Evidence, type Finding, inSeconds, sum } from './evidence.ts';

// Refusals: a request fails only because its origin does, or for the three reasons of `docs/reference/load.md`. The
// operator has said so, a resource is exhausted, or the request has waited too long.

/** The shortest wait after which a PoP may give a request up, without and with a flood or `originTimeout`, ms. */
const PATIENCE_MS = { usual: 29_000, short: 9_000 };
/** Time for which a failure of the origin may still affect new requests, ms. */
const AFTERMATH_MS = 2_000;
/** Lifetime of a 404 under the preset `static`, ms. */
const STATIC_404_MS = 10_000;

export function* judgeRefusals(evidence: Evidence): Generator<Finding> {
  for (const exchange of evidence.history.exchanges) {
    const { ending, head, start } = exchange;
    const status = head?.status ?? 200;
    if (ending === undefined) yield about(exchange, 'a request never ends');
    else if (ending === 'cut' && !mayBeCut(evidence, exchange)) yield about(exchange, 'a response is cut');
    else if (head && ![200, 206, 304].includes(status) && !mayRefuse(evidence, exchange, status)) {
      const error = /error=(\w+)/.exec(head.headers.get('proxy-status') ?? '')?.[1];
      const what = `a request gets ${status}${error ? ` (${error})` : ''}`;
      yield about(exchange, what, `after ${inSeconds(head.at - start)}`);
    }
  }
}

function mayRefuse(evidence: Evidence, exchange: Exchange, status: number): boolean {
  const { setup, history } = evidence;
  const { visit, path, start } = exchange;
  if (status === 403) return isForbidden(exchange);
  if (status === 404)
    return revisionsOf(history, path).some(
      (revision, at, all) =>
        !editionFor(setup, exchange, revision, visit.person) &&
        mayStillBeAbsent(evidence, exchange, all[at + 1]?.at ?? start),
    );
  if (status === 429 && isAboveLimit(evidence, exchange)) return true;
  // A PoP that has waited in vain for its parent tries the origin, and reports that failure.
  const least = visit.pop === setup.cutOff ? 502 : 503;
  if ((status === 429 || status >= least) && hasWaitedTooLong(evidence, exchange)) return true;
  return status >= 500 && (hasOriginFailed(evidence, exchange) || isCutOff(evidence, exchange));
}

/** Whether a 404 is current although its file has appeared at `since`. A stored one ends with its lifetime, or a purge. */
function mayStillBeAbsent(evidence: Evidence, { path, start }: Exchange, since: number): boolean {
  const isPurged = evidence
    .during({ start: since, end: start }, ['purge', 'write'])
    .some((event) => event.path === path && event.start >= since && event.end + AFTERMATH_MS < start);
  const storedMs = evidence.setup.site.preset === 'static' && !isPurged ? STATIC_404_MS : 0;
  return since + AFTERMATH_MS + storedMs >= start;
}

function mayBeCut(evidence: Evidence, exchange: Exchange): boolean {
  const isLostWithSource =
    !evidence.isResumable(exchange.file) && evidence.during(exchange, ['crash', 'partition']).length > 0;
  // After a hard purge or a write, only a comparison at the origin can show that the rest belongs to the bytes sent.
  const cannotCompare =
    exchange.visit.pop === evidence.setup.cutOff &&
    evidence
      .during(exchange, ['purge', 'write'])
      .some(({ path, action }) => path === exchange.path && !(action.type === 'purge' && action.isSoft));
  return (
    cannotCompare ||
    isSilent(exchange) ||
    wouldMix(evidence, exchange) ||
    isLostWithSource ||
    isForbidden(exchange) ||
    hasOriginFailed(evidence, exchange) ||
    isCutOff(evidence, exchange)
  );
}

/** Whether the origin no longer has an edition of which a response has bytes. */
function wouldMix({ history }: Evidence, { path, runs, end }: Exchange): boolean {
  const current = revisionsOf(history, path).findLast(({ at }) => at <= end)!;
  // Without a byte, a response may be of any earlier edition.
  if (runs.length === 0) return current.number > 1;
  return runs.some(({ editions }) => editions.some(({ revision }) => revision !== current));
}

const isForbidden = ({ file: { audience }, visit, address }: Exchange): boolean =>
  audience === 'office' ? !isInOffice(address) : audience === 'preview' && visit.person === 'guest';

/** Whether a client needs longer for a piece of 256 KiB than `http.idleTimeout` or the origin allow. */
const isSilent = ({ read, visit }: Exchange): boolean =>
  (read.pause?.ms ?? 0) + (256 * KIB) / visit.bytesPerMs >= 59_000;

function isAboveLimit({ history, setup: { limits } }: Evidence, exchange: Exchange): boolean {
  const { concurrency, requestsPerMinute, bytesPerHour } = limits;
  const { address, visit, start, head } = exchange;
  const others = history.exchanges.filter(
    (other) =>
      other !== exchange &&
      other.address === address &&
      other.visit.pop === visit.pop &&
      other.visit.file !== PAGES &&
      other.start <= (head?.at ?? start) &&
      other.head?.status !== 429,
  );
  const inProgress = others.filter(({ servedAt, end }) => (servedAt ?? end) > start);
  return (
    visit.file !== PAGES &&
    (inProgress.length >= (concurrency ?? Number.NaN) ||
      others.filter((other) => other.start > start - 60_000).length >= (requestsPerMinute ?? Number.NaN) ||
      sum(others, ({ takenBytes }) => takenBytes) >= (bytesPerHour ?? Number.NaN))
  );
}

function hasWaitedTooLong(evidence: Evidence, exchange: Exchange): boolean {
  const { originConnections, site } = evidence.setup;
  const waitedMs = (exchange.head?.at ?? 0) - exchange.start;
  const isImpatient = site.originTimeout !== undefined || evidence.lacks(exchange, 'processor', 'files');
  const isShort = originConnections !== undefined || evidence.lacks(exchange, 'memory', 'files', 'processor');
  return isShort && waitedMs >= PATIENCE_MS[isImpatient ? 'short' : 'usual'];
}

function hasOriginFailed(evidence: Evidence, exchange: Exchange): boolean {
  return (
    evidence.hasNoOrigin(exchange, AFTERMATH_MS) ||
    evidence.fetchesOf(exchange).some((fetch) => {
      const { fault } = fetch;
      if (!fault || !overlap(fetch, exchange, AFTERMATH_MS)) return false;
      if (fault === 'timeout') return (exchange.read.pause?.ms ?? 0) >= 30_000;
      return fault === 'crowded' ? competes(evidence, exchange) : fault !== 'outage';
    })
  );
}

/** Whether the origin may count another response of the client than a slice of the same file. */
function competes(evidence: Evidence, exchange: Exchange): boolean {
  const { address, path, file } = exchange;
  const isPlain =
    evidence.isSliced(file) && evidence.exchangesOf(exchange).every((one) => evidence.isAnonymous(one));
  return (
    !isPlain ||
    evidence.history.exchanges.some(
      (other) =>
        other !== exchange && other.address === address && (other.path !== path || overlap(other, exchange)),
    )
  );
}

/** Whether a request needs the way to the origin that its PoP lacks. Only an anonymous GET can go through a parent. */
export function isCutOff(evidence: Evidence, exchange: Exchange): boolean {
  const { visit, read, file, condition } = exchange;
  return (
    visit.pop === evidence.setup.cutOff &&
    !evidence.isAtMain(exchange) &&
    (!evidence.isAnonymous(exchange) ||
      read.method === 'HEAD' ||
      // A request that the origin has refused to a parent goes directly, because the outage may have ended.
      evidence.fetchesOf(exchange).some((fetch) => fetch.status === 403 && overlap(fetch, exchange)) ||
      // A range or a condition is passed on unless the response to it can be stored.
      ((!evidence.isSliced(file) || isForbidden(exchange)) && (read.range ?? condition) !== undefined) ||
      evidence.during(exchange, ['crash', 'partition'], 60_000).length > 0 ||
      lacksParent(evidence, exchange) ||
      evidence.lacks(exchange, 'memory'))
  );
}

/** Whether no PoP has reached the origin since an outage. One that the origin has failed is no parent until then. */
function lacksParent(evidence: Evidence, { start }: Exchange): boolean {
  const outage = evidence.during({ start: 0, end: start }, ['outage']).at(-1);
  const isSuccess = (fetch: Fetch) => !fetch.fault && fetch.start + AFTERMATH_MS < start;
  return !!outage && !evidence.history.fetches.some((fetch) => fetch.start >= outage.end && isSuccess(fetch));
}
