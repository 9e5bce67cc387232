import type { Target } from '../editions.ts';
import { type Exchange, type Fetch, overlap, revisionsOf } from '../history.ts';
import { ALWAYS, type Evidence, type Finding, inMib, sum } from '../oracles/evidence.ts';
import { KIB, MIB } from '../plot.ts';

// Cost: origins and peers send no more than clients read, plus the allowances below. A healthy origin sends a PoP each
// cacheable byte about once.

/** The most that a PoP reads ahead of a client, with the rest of the last slice; later also an eighth of what it has read. */
const AHEAD_BYTES = 8 * MIB;
/** The most that a parent sends beyond what its child has read. */
const PARENT_WINDOW_BYTES = 8 * MIB;
/** What is lost on the way when a PoP closes a response: a socket's window, and a part of a slice. */
const IN_FLIGHT_BYTES = 2 * MIB;
/** What a PoP discards of an open response to save a request. Another reader may want those slices later. */
const SKIPPED_BYTES = 2 * MIB;
/** The slices at both ends of a range, of which the client has wanted only a part. */
const EDGE_BYTES = 2 * MIB + 32 * KIB;
/** Time after which the cache lock lets a waiting request through, ms. */
const LOCK_MS = 5_000;
/** Heads, manifests and signatures that PoPs exchange for a request and for a MiB. */
const MESSAGE_BYTES = 8 * KIB;

export function* judgeCost(evidence: Evidence): Generator<Finding> {
  const targets = [...evidence.exchanges.values()].map(([first]) => first!);
  for (const target of targets) {
    const finding =
      ofReadingAhead(evidence, target) ?? ofTotal(evidence, target) ?? ofRepetition(evidence, target);
    if (finding) yield finding;
  }
  for (const [pop, bytes] of evidence.mayEvict ? [] : evidence.history.pulledBytes.entries()) {
    const most = sum(targets, (target) => pulledAtMost(evidence, target));
    if (bytes > most)
      yield {
        what: 'a PoP pulls the same bytes twice',
        detail: `${inMib(bytes)} to PoP ${pop}, above ${inMib(most)}`,
      };
  }
  for (const [pop, bytes] of evidence.history.peerBytes.entries()) {
    const most = sum(targets, (target) => fromPeersAtMost(evidence, target, pop));
    if (bytes > most + MIB)
      yield {
        what: 'peers send more than is needed',
        detail: `${inMib(bytes)} to PoP ${pop}, above ${inMib(most)}`,
      };
  }
}

/** Returns the most bytes that a PoP may fetch for one request. */
function neededFor(evidence: Evidence, exchange: Exchange, windowBytes = 0): number {
  const { file, read, takenBytes } = exchange;
  const size = largestSizeOf(evidence, exchange);
  if (!evidence.isSliced(file) || !evidence.isAnonymous(exchange)) return size + IN_FLIGHT_BYTES;
  const { start = 0, end = size } = read.range ?? {};
  const wanted = exchange.condition ? size : end - start;
  return (
    Math.min(wanted, takenBytes + AHEAD_BYTES + takenBytes / 8 + IN_FLIGHT_BYTES + windowBytes) + EDGE_BYTES
  );
}

const largestSizeOf = (evidence: Evidence, target: Target): number =>
  Math.max(target.file.size, ...evidence.fetchesOf(target).map(({ edition }) => edition?.size ?? 0));

/** Returns how often a URL has become another for the PoPs, or they may have lost it. */
function changesOf(evidence: Evidence, { path }: Target): number {
  const events = evidence.during(ALWAYS, ['purge', 'crash', 'partition', 'move']);
  // A write to a directory also purges the other copies in it.
  const ofNeighbors = evidence
    .during(ALWAYS, ['write'])
    .filter((one) => one.path !== path && evidence.concerns(one, path));
  return (
    ofNeighbors.length +
    revisionsOf(evidence.history, path).length -
    1 +
    events.filter((one) => evidence.concerns(one, path)).length
  );
}

/** An audit repeats the request of a client, so it looks like that. */
function auditedBytes(evidence: Evidence, { file }: Target): number {
  const audits = [...evidence.history.counts].filter(([name]) => name.startsWith('audits_total'));
  return sum(audits, ([, count]) => count) * (evidence.isSliced(file) ? MIB : file.size);
}

const forClients = (evidence: Evidence, target: Target): Fetch[] =>
  evidence.fetchesOf(target).filter(({ isBackground }) => !isBackground);

/** Checks that each MiB of a long response has left the origin near a client. A short one may only test the version. */
function ofReadingAhead(evidence: Evidence, target: Target): Finding | undefined {
  const exchanges = evidence.exchangesOf(target);
  if (!evidence.isSliced(target.file) || !exchanges.every((one) => evidence.isAnonymous(one)))
    return undefined;
  // A version that the origin has failed to continue is stored in one piece, and so is a date within its second.
  if (revisionsOf(evidence.history, target.path).length > 1) return undefined;
  for (const { offset, bytes, end, pop } of forClients(evidence, target)) {
    // Each further client may have the first missing slice fetched, as a test of the version.
    let tests = exchanges.filter(({ start }) => start <= end).length - 1;
    const isNear = (at: number) => (exchange: Exchange) => {
      const { start, progress, visit, head, read } = exchange;
      const first = head?.status === 200 ? 0 : (read.range?.start ?? 0);
      const taken = progress.findLast(([time]) => time <= end)?.[1] ?? 0;
      // The parent reads ahead of its child, and so does each relay between them.
      const children = new Set(
        exchanges.filter((one) => one.visit.pop !== pop && one.start <= end).map((one) => one.visit.pop),
      );
      const throughParent = visit.pop === pop ? 0 : children.size * (PARENT_WINDOW_BYTES + AHEAD_BYTES);
      // The proof of a hash holds back one slice.
      const ahead = AHEAD_BYTES + taken / 8 + (target.file.digest ? MIB : 0);
      const reach = first + taken + ahead + IN_FLIGHT_BYTES + throughParent;
      return start <= end && first - MIB <= at && at <= reach;
    };
    for (let at = offset + MIB; at < offset + bytes; at += MIB)
      if (!exchanges.some(isNear(at)) && tests-- <= 0)
        return {
          what: 'the origin sends far ahead of all clients',
          detail: `at ${inMib(at)}`,
          path: target.path,
        };
  }
  return undefined;
}

function ofTotal(evidence: Evidence, target: Target): Finding | undefined {
  const { pops, site } = evidence.setup;
  const fetches = forClients(evidence, target);
  const throughParent = pops > 1 && site.shield !== 'off' ? PARENT_WINDOW_BYTES + AHEAD_BYTES : 0;
  // Slices that were read ahead may be evicted before their turn.
  const evictions = evidence.mayEvict && evidence.isSliced(target.file) ? 1 : 0;
  const attempts = 1 + evictions + changesOf(evidence, target) + fetches.filter(({ fault }) => fault).length;
  const needed = sum(evidence.exchangesOf(target), (exchange) =>
    neededFor(evidence, exchange, throughParent),
  );
  // A parent whose request for the head has waited too long for a connection passes the range on. Its child asks again.
  const secondHead = throughParent > 0 && evidence.setup.originConnections !== undefined ? 32 * KIB : 0;
  // When connections are limited, a PoP closes paused responses. It must then fetch their unread bytes again.
  const givenWay = evidence.setup.originConnections === undefined ? 0 : 2 * IN_FLIGHT_BYTES;
  const [sent, most] = [
    sum(fetches, ({ bytes }) => bytes),
    attempts * needed + secondHead + givenWay + auditedBytes(evidence, target),
  ];
  if (sent <= most) return undefined;
  const detail = `${inMib(sent)}, above ${inMib(most)}`;
  return { what: 'the origin sends more than clients read', detail, path: target.path };
}

/** Whether a PoP has each byte of a URL in its store once it has received it, and can renew it without its body. */
function isKept(evidence: Evidence, target: Target): boolean {
  const { file } = target;
  const { thinkMs, originBytesPerMs, originConnections } = evidence.setup;
  const lifetimeMs = evidence.lifetimeMsOf(file);
  // A range is passed on if the request for its head finds no second connection for that network.
  const isPassed =
    (originConnections ?? 8) < 8 && evidence.exchangesOf(target).some(({ read }) => read.range);
  return (
    lifetimeMs !== undefined &&
    // A file in one piece that expires while it arrives is requested again.
    lifetimeMs > thinkMs + (evidence.isSliced(file) ? 0 : file.size / originBytesPerMs) &&
    !isPassed &&
    (file.validator !== 'none' || lifetimeMs > 600_000) &&
    !(file.isChunked && lifetimeMs < 600_000) &&
    file.audience === 'public' &&
    !evidence.mayEvict &&
    changesOf(evidence, target) === 0 &&
    // In an outage, the lock lets further requests through, and the last attempt for the rest of a body has no range.
    evidence.during(ALWAYS, ['outage']).length === 0 &&
    !evidence.lacks(ALWAYS, 'memory', 'spare memory') &&
    evidence.exchangesOf(target).every((exchange) => evidence.isAnonymous(exchange))
  );
}

function ofRepetition(evidence: Evidence, target: Target): Finding | undefined {
  if (!isKept(evidence, target)) return undefined;
  for (const [pop, fetches] of Map.groupBy(forClients(evidence, target), (fetch) => fetch.pop)) {
    // A slice that waits for a connection keeps its turn, even after the lock has let another request through.
    if (hasUsedAllConnections(evidence, pop)) continue;
    const [repeated, allowed] = evidence.isSliced(target.file)
      ? [repeatedBytes(fetches), repeatableBytes(evidence, target, fetches)]
      : [bytesAfterWhole(fetches, evidence.exchangesOf(target)), 0];
    const most = allowed + auditedBytes(evidence, target);
    const detail = `${inMib(repeated)} again to PoP ${pop}, above ${inMib(most)}`;
    if (repeated > most) return { what: 'the origin sends the same bytes twice', detail, path: target.path };
  }
  return undefined;
}

function hasUsedAllConnections({ history, setup }: Evidence, pop: number): boolean {
  const fetches = history.fetches.filter((fetch) => fetch.pop === pop);
  const openAt = (at: number) => fetches.filter(({ start, end }) => start <= at && at < end).length;
  return fetches.some(({ start }) => openAt(start) >= (setup.originConnections ?? Number.NaN));
}

function repeatedBytes(fetches: readonly Fetch[]): number {
  let [repeated, reached] = [0, 0];
  for (const { offset, bytes } of fetches.toSorted((a, b) => a.offset - b.offset)) {
    repeated += Math.max(0, Math.min(reached, offset + bytes) - offset);
    reached = Math.max(reached, offset + bytes);
  }
  return repeated;
}

/** A response that is closed loses what is in flight, and the range of a client is passed on before its slices are fetched. */
function repeatableBytes(evidence: Evidence, target: Target, fetches: readonly Fetch[]): number {
  const refused = fetches.filter(({ fault }) => fault === 'crowded');
  // After two failures, here or at a parent, each reader makes its last attempt for a slice alone.
  const failures = forClients(evidence, target).filter(({ fault }) => fault).length;
  const alone = failures > 1 ? evidence.exchangesOf(target).length * MIB : 0;
  return (
    alone +
    sum(fetches, (fetch) => {
      const { status, offset, bytes, length, edition, fault } = fetch;
      // If the origin refuses slices beside a client's own response, the client reads all of that.
      if (length > MIB && refused.some((other) => overlap(other, fetch))) return bytes;
      // The reader of a response that has stalled continues it by itself, although others may have stored the rest.
      if (fault === 'stall') return length - bytes + IN_FLIGHT_BYTES;
      const isSlice =
        offset % MIB <= 32 * KIB && ((offset + length) % MIB === 0 || offset + length === edition?.size);
      const ofRange = status === 206 && !(isSlice && length <= MIB && length > 64 * KIB) ? EDGE_BYTES : 0;
      const skipped = bytes < length || length > MIB ? SKIPPED_BYTES : 0;
      return Math.min(bytes, ofRange + skipped + (bytes < length ? IN_FLIGHT_BYTES : 0));
    }) +
    MIB
  );
}

/** Returns the bytes of the requests that came well after the origin had sent all of a file. */
function bytesAfterWhole(fetches: readonly Fetch[], exchanges: readonly Exchange[]): number {
  const wholes = fetches.filter(
    ({ status, bytes, length }) => status === 200 && length > 0 && bytes === length,
  );
  // The reader of a response that has failed continues it by itself.
  if (fetches.some(({ fault }) => fault)) return 0;
  const storedAt = Math.min(...wholes.map(({ end }) => end)) + 1_000;
  // A request that was passed on before may have waited for a connection, or for a 404 of the first origin.
  const decidedUntil = Math.max(
    storedAt,
    ...exchanges.map(({ start, head, end }) => (start < storedAt ? (head?.at ?? end) : 0)),
  );
  // A range from the last byte on asks whether the file has grown.
  const isCheck = ({ offset, edition }: Fetch) => offset + 1 === edition?.size;
  return sum(fetches, (fetch) => (fetch.start > decidedUntil && !isCheck(fetch) ? fetch.bytes : 0));
}

function fromPeersAtMost(evidence: Evidence, target: Target, pop: number): number {
  const exchanges = evidence.exchangesOf(target).filter(({ visit }) => visit.pop === pop);
  const size = largestSizeOf(evidence, target);
  // What a bad relay has sent is fetched again from another PoP.
  const failures =
    evidence.fetchesOf(target).filter(({ fault }) => fault).length + (evidence.setup.badRelay ? 1 : 0);
  // Without a validator, only a new body can confirm a preset's copy for a second address.
  const { validator, lifetime } = target.file;
  const confirmations = validator === 'none' && lifetime === 'unstated' && evidence.setup.site.preset ? 1 : 0;
  const attempts = 1 + changesOf(evidence, target) + failures + confirmations;
  const needed = sum(exchanges, (exchange) => neededFor(evidence, exchange, PARENT_WINDOW_BYTES));
  // A PoP that cannot reach the origin may pull an expired copy, and then gets all of the file again from its parent.
  const mayPull = evidence.setup.ownRequests !== 'off' || pop === evidence.setup.cutOff;
  // The test of an unknown header stores a file in one piece, which is then replicated beside its slices.
  const forms =
    evidence.isSliced(target.file) && evidence.exchangesOf(target).some(({ visit }) => visit.extra) ? 2 : 1;
  const replicated = mayPull ? forms * bytesOfPull(evidence, size) : 0;
  const lost = sum(exchanges, (exchange) => mayBeLost(evidence, exchange));
  // Nobody reads along with a body that cannot be continued, so the cache lock lets a further request through.
  const outlastsLock =
    !evidence.isResumable(target.file) &&
    evidence.fetchesOf(target).some(({ start, end }) => end - start > LOCK_MS);
  const isOnce =
    isKept(evidence, target) && (evidence.lifetimeMsOf(target.file) ?? 0) > 600_000 && !outlastsLock;
  const bytes = attempts * Math.min(needed + replicated, isOnce ? size + lost : Number.POSITIVE_INFINITY);
  return bytes + MESSAGE_BYTES * (exchanges.length + bytes / MIB);
}

/** A pull may ask a second peer for a chunk that is late. */
const bytesOfPull = ({ setup }: Evidence, size: number): number =>
  size + Math.min(size, setup.pops > 2 ? 2 * MIB : 0);

/** A PoP pulls each edition once. */
function pulledAtMost(evidence: Evidence, target: Target): number {
  const size = largestSizeOf(evidence, target);
  const editions =
    target.file.validator === 'none' ? evidence.fetchesOf(target).length : 1 + changesOf(evidence, target);
  // What is being pulled for a client is given up when it leaves.
  const left = evidence.exchangesOf(target).filter(({ ending }) => ending === 'left').length;
  const abandoned = left * (evidence.isSliced(target.file) ? AHEAD_BYTES : size);
  return editions * bytesOfPull(evidence, size) + abandoned;
}

/** Returns the bytes that other PoPs may send for a request without their being stored. */
function mayBeLost(evidence: Evidence, exchange: Exchange): number {
  const { file, read, ending, takenBytes } = exchange;
  const isSliced = evidence.isSliced(file);
  const ofLeaving = ending === 'whole' ? 0 : isSliced ? PARENT_WINDOW_BYTES + IN_FLIGHT_BYTES : file.size;
  // A range of a file in one piece may be passed on.
  return ofLeaving + (read.range ? Math.min(takenBytes + 32 * KIB, isSliced ? EDGE_BYTES : file.size) : 0);
}
