import { type Exchange, overlap } from '../history.ts';
import { about, type Evidence, type Finding, inSeconds, sum } from '../oracles/evidence.ts';
import { MIB, PAGES } from '../plot.ts';

// Waiting for a download or a range: while nothing goes wrong, it takes the time of the slowest of its client, its limit, the
// origin and the links between PoPs, and a few round trips. Their number must not grow like the file.

const SLACK_MS = 500;
/** Time after which the cache lock lets a request through, ms. */
const LOCK_MS = 5_000;
/** Time in which a child gives up a relay that sends nothing, ms. */
const RELAY_MS = 6_000;
/** Bytes that PoPs send each other before they await an acknowledgment. */
const WINDOW_BYTES = 2 * MIB;
/** How far a download opens slices ahead of its reader. */
const AHEAD_BYTES = 8 * MIB;
const TROUBLES = ['outage', 'crash', 'partition', 'shortage', 'purge', 'write', 'change', 'move'] as const;

export function* judgeDownloads(evidence: Evidence): Generator<Finding> {
  for (const exchange of evidence.history.exchanges) {
    if (exchange.visit.file === PAGES || exchange.bytes === 0 || !isCalm(evidence, exchange)) continue;
    const [ms, boundMs] = [exchange.end - exchange.start, boundOf(evidence, exchange)];
    if (ms > boundMs)
      yield about(exchange, 'a download waits too long', `${inSeconds(ms)}, above ${inSeconds(boundMs)}`);
  }
}

function isCalm(evidence: Evidence, exchange: Exchange): boolean {
  const { originConnections, responsesPerClient, cutOff } = evidence.setup;
  return (
    (exchange.ending === 'whole' || exchange.ending === 'left') &&
    (originConnections ?? responsesPerClient) === undefined &&
    exchange.visit.pop !== cutOff &&
    evidence.during(exchange, TROUBLES, 10_000).length === 0 &&
    !evidence.fetchesOf(exchange).some(({ fault, start }) => fault && start <= exchange.end)
  );
}

function boundOf(evidence: Evidence, exchange: Exchange): number {
  const { history, setup } = evidence;
  const { pops, popMs, originMs, thinkMs, originBytesPerMs, chunkMs, limits, second, badRelay } = setup;
  const { file, visit, read, takenBytes, address } = exchange;
  const others = history.exchanges.filter((other) => overlap(other, exchange));
  const isSliced = evidence.isSliced(file) && evidence.isAnonymous(exchange);
  // A slice is passed on once it is whole, and a file in one piece is fetched from its start.
  const bytes = isSliced ? takenBytes + 2 * MIB : file.size;
  const ofClient = sum(others, (other) => (other.address === address ? other.takenBytes : 0));
  const pulled = sum(others, (other) =>
    other.visit.file === PAGES ? 0 : Math.min(file.size, other.takenBytes + 8 * MIB),
  );
  // A reader may join the response for another one, and then waits for the slices that this has opened ahead.
  const isJoining = isSliced && others.some((other) => other !== exchange && other.path === exchange.path);
  const aheadMs = isJoining ? AHEAD_BYTES / originBytesPerMs : 0;
  const flowingMs = Math.max(
    takenBytes / visit.bytesPerMs,
    (1_000 * ofClient) / (limits.bytesPerSecond ?? Number.POSITIVE_INFINITY),
    bytes / originBytesPerMs,
    pops > 1 ? (pulled / MIB) * chunkMs + (bytes / WINDOW_BYTES) * 2.4 * popMs : 0,
  );
  const requestMs = (second ? 2 : 1) * (thinkMs + 4 * Math.max(...originMs)) + (pops > 1 ? 4.8 * popMs : 0);
  const requests = 3 + Math.log2(1 + bytes / MIB) / 2;
  const startMs = Math.min(bytes, 2 * MIB) / originBytesPerMs + others.length / 0.15;
  const lockedMs = isSliced ? 0 : LOCK_MS;
  const relayMs = badRelay ? RELAY_MS : 0;
  return (
    SLACK_MS +
    startMs +
    aheadMs +
    requests * requestMs +
    1.25 * flowingMs +
    (read.pause?.ms ?? 0) +
    lockedMs +
    relayMs
  );
}
