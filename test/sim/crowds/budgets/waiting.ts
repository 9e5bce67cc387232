import { cacheStatusOf, type Exchange, type Fetch, overlap } from '../history.ts';
import { about, type Evidence, type Finding, inSeconds, sum } from '../oracles/evidence.ts';
import { MIB, PAGES } from '../plot.ts';

// Waiting: a page takes the time of its way and its bytes, however many large files are being sent. It may take longer
// only by what the manual promises for a crowd of its own network, a short machine, or few connections to the origin.

/** Time beyond its way that a page may always take, ms. */
const SLACK_MS = 500;
/** The least rates at which fetches begin: for one network, and on a machine that is short of files or processor time. */
const FETCHES_PER_MS = { network: 0.15, short: 0.1 };
/** The least rate of all downloads together on a busy processor. */
const BUSY_BYTES_PER_MS = 25_000;
/** The start of a response, and the rate that the rest keeps there: 4 Mbit/s for each of the eight slices that may be open. */
const START_BYTES = 2 * MIB;
const LATER_BYTES_PER_MS = 8 * 500;
/** Time in which a PoP notices that a download has paused, and tests that it can continue later, ms. */
const PAUSE_MS = 5_000;

export function* judgeWaiting(evidence: Evidence): Generator<Finding> {
  for (const exchange of evidence.history.exchanges) {
    const { visit, start, end, ending } = exchange;
    if (visit.file !== PAGES || !ending || ending === 'lost' || end - start <= wayMs(evidence, exchange))
      continue;
    const isExcused =
      evidence.lacks(exchange, 'memory') ||
      evidence.during(exchange, ['outage', 'crash', 'partition'], 10_000).length > 0;
    const boundMs = isExcused ? Number.POSITIVE_INFINITY : boundOf(evidence, exchange);
    if (end - start > boundMs)
      yield about(
        exchange,
        'a page waits too long',
        `${inSeconds(end - start)}, above ${inSeconds(boundMs)}`,
      );
  }
}

/** Returns the time of a miss through a parent, over a new connection. */
function wayMs({ setup }: Evidence, { file }: Exchange): number {
  const { pops, popMs, originMs, thinkMs, originBytesPerMs, chunkMs } = setup;
  const betweenPops = pops > 1 ? 6 * popMs + chunkMs : 0;
  return SLACK_MS + betweenPops + 6 * Math.max(...originMs) + thinkMs + file.size / originBytesPerMs;
}

function boundOf(evidence: Evidence, exchange: Exchange): number {
  const { setup, history } = evidence;
  const others = history.exchanges.filter((other) => overlap(other, exchange, 1_000));
  const neighbors = others.filter(({ address }) => networkOf(address) === networkOf(exchange.address));
  let ms = wayMs(evidence, exchange) + neighbors.length / FETCHES_PER_MS.network;
  // A request that has waited for a response of the former origin needs a second one.
  if (evidence.during(exchange, ['move']).length > 0) ms += wayMs(evidence, exchange);
  // A parent takes 256 responses of a PoP, and 64 of one of its networks.
  if (exchange.visit.pop === setup.cutOff) ms += (others.length / 64) * wayMs(evidence, exchange);
  if (evidence.lacks(exchange, 'files', 'processor')) ms += SLACK_MS + others.length / FETCHES_PER_MS.short;
  if (evidence.lacks(exchange, 'processor'))
    ms +=
      (sum(others, (other) => weightOf(evidence, other, exchange)) * exchange.file.size) / BUSY_BYTES_PER_MS;
  return setup.originConnections === undefined
    ? ms
    : ms + connectionMs(evidence, exchange, setup.originConnections);
}

/** Returns how much another request may compete with a page on a busy processor. At a single PoP, only its start does so as an equal. */
function weightOf({ setup }: Evidence, { visit, progress }: Exchange, page: Exchange): number {
  if (visit.file === PAGES) return 0;
  const takenBytes = progress.findLast(([at]) => at <= page.start)?.[1] ?? 0;
  return takenBytes < START_BYTES || setup.pops > 1 ? 1 : LATER_BYTES_PER_MS / BUSY_BYTES_PER_MS;
}

/** Returns how long other fetches may keep all connections to the origin. Only a download in slices can give way. */
function connectionMs(evidence: Evidence, exchange: Exchange, connections: number): number {
  const { thinkMs, originMs, cutOff } = evidence.setup;
  // A download can pause with its last slice in the socket, when the origin has sent all.
  const mayPauseAtEnd = ({ file, bytes, length }: Fetch) =>
    evidence.isSliced(file) && length > MIB && bytes === length;
  const fetches = evidence.history.fetches
    .map((fetch) => (mayPauseAtEnd(fetch) ? { ...fetch, end: fetch.end + PAUSE_MS } : fetch))
    .filter((fetch) => overlap(fetch, exchange));
  const busyMs = sum(fetches, (fetch) => {
    const { file, person, headers, fault, flowingMs, start, end } = fetch;
    const isPassed = person !== 'guest' || headers.cookie !== undefined || headers['x-device'] !== undefined;
    const waitMs = Math.min(end, exchange.end) - Math.max(start, exchange.start);
    // An origin times out because the PoP has not read, so that excuses nothing.
    const isHealthy = (fault ?? 'timeout') === 'timeout' && !evidence.lacks(fetch, 'memory', 'spare memory');
    const givesWay = evidence.isSliced(file) && !isPassed && isHealthy;
    return 4 * Math.max(...originMs) + (givesWay ? Math.min(waitMs, thinkMs + flowingMs + PAUSE_MS) : waitMs);
  });
  // A passed response keeps its connection until its client has read it, even if the origin has sent all.
  const passedMs = sum(evidence.history.exchanges, (other) =>
    other !== exchange &&
    overlap(other, exchange) &&
    /fwd=bypass|fwd-status=20.(?!.*stored)/.test(cacheStatusOf(other))
      ? Math.min(other.end, exchange.end) - Math.max(other.start, exchange.start)
      : 0,
  );
  // The origin records no request whose connection it refuses, but that keeps its place for a round trip.
  const refused = evidence.history.exchanges.filter(
    (other) => other.visit.pop === cutOff && exchange.visit.pop === cutOff && overlap(other, exchange),
  );
  const refusedMs = refused.length * 2 * Math.max(...originMs);
  // One network gets at most half of the connections, and paused downloads may keep a quarter.
  return (busyMs + passedMs + refusedMs) / (connections / 4);
}

const networkOf = (address: string): string => address.replace(/\.\d+$/, '');
