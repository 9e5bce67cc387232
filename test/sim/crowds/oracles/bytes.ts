import { type Edition, editionFor, isInOffice, PREVIEW_BYTES, type Revision } from '../editions.ts';
import { type Exchange, overlap, revisionsOf } from '../history.ts';
import { endOfTrust, hasSameValidator, ROUNDING_MS, whyOutdated } from './age.ts';
import { about, type Evidence, type Finding } from './evidence.ts';

// Bytes: a body is one edition, which the origin would have given to its requester. So are the ranges that a client joins.

export function* judgeBytes(evidence: Evidence): Generator<Finding> {
  const { exchanges, fetches, counts, revisions } = evidence.history;
  for (const exchange of exchanges) {
    const what = whyWrong(evidence, exchange);
    if (what) yield about(exchange, what);
  }
  yield* mixedRanges(evidence);
  for (const { server, person, path } of fetches)
    if (server === 'second' && evidence.setup.second !== 'spare' && person !== 'guest')
      yield { what: 'a credential has reached another host', detail: `that of ${person}`, path };
  const doubts = [...counts.keys()].filter((name) => /^audits_total .* (?:different|forged)$/.test(name));
  if (doubts.length > 0 && revisions.size === 0)
    yield { what: 'an audit contradicts an honest PoP', detail: doubts.join(', ') };
}

function whyWrong(evidence: Evidence, exchange: Exchange): string | undefined {
  const { runs, bytes, offset, ending, head, read, file, visit, address } = exchange;
  if (file.audience === 'office' && !isInOffice(address) && head && head.status < 400)
    return isForEverybody(evidence, exchange) ? undefined : 'a stranger gets the file of the office';
  const [run] = runs;
  if (!run) return undefined;
  if (runs.some(({ editions }) => editions.length === 0)) return 'a body has bytes that no origin has sent';
  if (runs.length > 1) return whyMixed(evidence, exchange);
  const { start = 0, end = Number.POSITIVE_INFINITY } = (head?.status === 206 && read.range) || {};
  const isAsAsked = ({ size }: Edition) => ending !== 'whole' || offset + bytes === Math.min(size, end);
  if (offset !== start || !run.editions.some(isAsAsked)) return 'a body is not the requested part';
  const isGuests = file.audience === 'preview' && visit.person === 'guest';
  if (isGuests && offset + bytes > PREVIEW_BYTES && !run.editions.some(({ isMirrored }) => isMirrored))
    return 'a guest gets more than the preview';
  const faults = run.editions.map((edition) => faultOf(evidence, exchange, edition));
  return faults.includes(undefined) ? undefined : faults[0];
}

function whyMixed(evidence: Evidence, exchange: Exchange): string | undefined {
  const { runs, progress, end } = exchange;
  // A few bytes of a run may fit another edition by chance, so the longest runs tell which two are mixed.
  const editions = runs.toSorted((a, b) => b.bytes - a.bytes).map((run) => run.editions[0]!);
  const other = editions.find(({ name }) => name !== editions[0]!.name) ?? editions[0]!;
  const [older, newer] = [editions[0]!, other].sort((a, b) => a.revision.number - b.revision.number) as [
    Edition,
    Edition,
  ];
  if (older.owner !== newer.owner || older.isMirrored !== newer.isMirrored)
    return 'a body mixes the bytes of two owners';
  const readAt = progress.find(([, bytes]) => bytes > runs[0]!.bytes)?.[0] ?? end;
  // Trust ends between two responses of the origin. A client may read the second one much later.
  const joint = exchange.offset + runs[0]!.bytes;
  const second = evidence
    .fetchesOf(exchange)
    .find(
      ({ edition, offset, bytes }) =>
        edition?.name === newer.name && offset <= joint && joint < offset + bytes,
    );
  const joinedAt = Math.min(readAt, second?.start ?? readAt);
  const cause = endOfTrust(evidence, exchange, older.revision, joinedAt);
  const isExcused = evidence.exceptions.excuse(2, {
    hasEqualStrongValidators: hasSameValidator(exchange.file, older.revision, newer.revision),
    hasEqualSizes: older.size === newer.size,
    isEnded: cause !== undefined,
  });
  return isExcused ? undefined : `a body mixes two editions${cause ? ` across ${cause}` : ''}`;
}

function faultOf(evidence: Evidence, exchange: Exchange, edition: Edition): string | undefined {
  const revisions = revisionsOf(evidence.history, exchange.path);
  const lastFor = (person: Exchange['visit']['person']) =>
    revisions.findLastIndex(
      (one) => editionFor(evidence.setup, exchange, one, person)?.name === edition.name,
    );
  const own = lastFor(exchange.visit.person);
  const last = own < 0 ? lastFor('guest') : own;
  if (last < 0) return 'a client gets the bytes of a member';
  // What Presage has fetched on its own is no reason: some guest must have been due these bytes.
  const hasGuests = evidence
    .exchangesOf(exchange)
    .some(({ visit, start }) => visit.person === 'guest' && start <= exchange.end);
  if (own < 0 && !(hasGuests && !edition.isMirrored && isForEverybody(evidence, exchange)))
    return 'a member gets the bytes of guests';
  const successor = revisions[last + 1];
  return successor && whyOutdated(evidence, exchange, revisions[last]!, successor);
}

/** Whether the response for guests may reach a client to whom the origin would have sent another one. */
function isForEverybody(
  { exceptions, setup }: Evidence,
  { file: { lifetime, audience } }: Exchange,
): boolean {
  const isUnstated = lifetime === 'unstated' && audience !== 'varied';
  const isByCookie = isUnstated && audience !== 'office' && setup.credential === 'cookie';
  return (
    exceptions.excuse(1, {
      hasStatedLifetime: typeof lifetime === 'number',
      isPrivate: false,
      hasFittingVary: audience === 'varied',
    }) ||
    exceptions.excuse(4, { isWritten: isUnstated && setup.site.lifetime !== undefined }) ||
    exceptions.excuse(5, { preset: setup.site.preset, cause: isByCookie ? 'cookie for a file' : undefined })
  );
}

/** Finds the clients whose ranges without If-Range belong to another edition than their first response. */
function* mixedRanges(evidence: Evidence): Generator<Finding> {
  const revisionOf = ({ runs }: Exchange) => runs[0]!.editions[0]!.revision;
  const isPlain = ({ runs: [run, ...more] }: Exchange) =>
    more.length === 0 && run?.editions.length === 1 && !run.editions[0]!.isMirrored;
  for (const ofVisit of Map.groupBy(
    evidence.history.exchanges.filter(isPlain),
    ({ visit }) => visit,
  ).values())
    for (const [first, ...later] of Map.groupBy(ofVisit, ({ address, path }) => address + path).values()) {
      const other = later.find(
        (one) => one.head?.status === 206 && !one.condition && revisionOf(one) !== revisionOf(first!),
      );
      if (!other) continue;
      const [older, newer] = [revisionOf(first!), revisionOf(other)].sort((a, b) => a.number - b.number);
      if (!mayJoin(evidence, first!, other, older!, newer!))
        yield about(other, 'the ranges of a client join to two editions');
    }
}

function mayJoin(
  evidence: Evidence,
  first: Exchange,
  last: Exchange,
  older: Revision,
  newer: Revision,
): boolean {
  const { file, path, start } = first;
  const period = { start, end: last.end };
  const lifetimeMs = evidence.lifetimeMsOf(file) ?? 0;
  // An audit that finds a change purges the URL.
  const isAudited =
    Boolean(evidence.setup.audit) &&
    evidence
      .fetchesOf(first)
      .some((fetch) => fetch.isBackground && fetch.edition?.revision === newer && overlap(fetch, period));
  return evidence.exceptions.excuse(8, {
    isPlayer: first.isPlayer || last.isPlayer,
    hasExpiredMeanwhile: evidence
      .fetchesOf(first)
      .filter(({ edition }) => edition?.revision === older)
      .some((fetch) =>
        overlap(
          { start: fetch.start + lifetimeMs - 1_000, end: fetch.start + lifetimeMs },
          period,
          ROUNDING_MS,
        ),
      ),
    isPurgedMeanwhile:
      isAudited || evidence.during(period, ['purge', 'write']).some((event) => event.path === path),
    sinceChangeMs: start - newer.at,
  });
}
