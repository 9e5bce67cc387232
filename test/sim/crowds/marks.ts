import { cacheStatusOf, type Exchange, type Fetch, type History } from './history.ts';
import { MIB } from './plot.ts';

// An oracle that never objects may never have seen the case. So each run reports its *marks*: the ways that its bodies have
// taken, and the places at which its requests have waited. They are read from responses, origins and metrics.

type Mark = (history: History) => boolean;

const got =
  (pattern: RegExp, test: (exchange: Exchange) => boolean = () => true): Mark =>
  ({ exchanges }) =>
    exchanges.some((one) => one.bytes > 0 && pattern.test(cacheStatusOf(one)) && test(one));
const fetched =
  (test: (fetch: Fetch, history: History) => boolean): Mark =>
  (history) =>
    history.fetches.some((fetch) => test(fetch, history));
const counted =
  (prefix: string): Mark =>
  ({ counts }) =>
    [...counts.keys()].some((name) => name.startsWith(prefix));
const limited = (limit: string): Mark => counted(`limit_rejected_total ${limit}`);
const fromSecond = (part: string): Mark =>
  fetched(({ server, bytes }, { plot }) => server === 'second' && bytes > 0 && plot.setup.second === part);
const isLarge = ({ bytes }: Exchange): boolean => bytes > MIB;

/** All ways and waits that need no socket or thread. */
export const MARKS: Readonly<Record<string, Mark>> = {
  'small hit': got(/; hit; ttl/, ({ file }) => file.size <= 64 * 1024),
  'large hit': got(/; hit; ttl/, isLarge),
  revalidated: got(/fwd-status=304/),
  stale: got(/detail=ORIGIN_/),
  'own fill': got(/miss; fwd-status=200; stored/, isLarge),
  'joined fill': got(/collapsed/, isLarge),
  'body without a length': got(/stored/, ({ file, head }) => file.isChunked && head?.status === 200),
  passed: got(/detail=(?:no-store|private|authorization|cookie)/, isLarge),
  'passed for lack of memory': got(/detail=overload/),
  'range ahead of a fill': got(/detail=range-ahead/),
  'small range of a huge file': got(/detail=small-range/),
  'slice from the origin': fetched(
    ({ status, length, headers }) => status === 206 && length === MIB && 'if-range' in headers,
  ),
  'pull from a peer': ({ pulledBytes }) => pulledBytes.some((bytes) => bytes > MIB),
  'through a parent': counted('shielded_requests_total answered'),
  'through a relay': counted('relayed_bytes_total'),
  'relay that is left': counted('relay_failures_total'),
  'bytes of a twin': counted('twin_bytes_total'),
  'continued after a break': ({ fetches, exchanges }) =>
    fetches.some(
      ({ fault, path, start, end }) =>
        fault === 'break' &&
        exchanges.some(
          (one) =>
            one.path === path &&
            one.start < start &&
            end < one.end &&
            one.ending === 'whole' &&
            one.bytes > 0,
        ),
    ),
  failover: fromSecond('spare'),
  'after a 404': fromSecond('mirror'),
  redirect: fromSecond('redirect'),
  'file host': fromSecond('file host'),
  'new origin': fetched(({ server, bytes }) => server === 'moved' && bytes > 0),
  'hit under a preset': got(/; hit; detail=.*(?:static|wordpress)\//),
  folder: fetched(({ server }) => server === 'main'),
  audit: counted('audits_total'),
  replication: counted('pulled_bytes_total plan'),
  'wait for the processor': counted('peak http.fetches'),
  'wait for memory': limited('memory.total'),
  'wait for files': limited('process.files'),
  'wait for the requests of a network': limited('client.requests'),
  'wait for the misses of a network': limited('client.misses'),
  'wait for a connection': limited('origin.connections'),
  'wait for a parent': limited('client.shield'),
  'paused download closed': limited('origin.paused'),
  'limit of speed': ({ plot, exchanges }) =>
    plot.setup.limits.bytesPerSecond !== undefined && exchanges.some(isLarge),
  'refusal by a rule': ({ exchanges }) => exchanges.some(({ head }) => head?.status === 429),
};

export const marksOf = (history: History): string[] =>
  Object.keys(MARKS).filter((mark) => MARKS[mark]?.(history));
