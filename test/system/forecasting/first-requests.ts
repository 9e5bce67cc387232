import { startCluster, type TestCluster } from '../../e2e/cluster.ts';
import { http, scratch } from '../../e2e/daemon.ts';
import { startOrigin } from '../../e2e/origin.ts';
import { elapse } from '../../support/real-time.ts';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
const POPS = 2;
const FILE_BYTES = 100_000;
const HOST = 'www.test';

interface Request {
  /** Demand ms since the start; negative for one in an old log. */
  readonly at: number;
  readonly pop: number;
  readonly path: string;
  /** A signal is no request. Only the hits of `first` requests are counted. */
  readonly kind: 'signal' | 'first' | 'other';
}

interface Load {
  /** Of the demand clock. An epoch is one real second. */
  readonly speed: number;
  /** Number of files that a PoP has room for. */
  readonly files: number;
  readonly requests: readonly Request[];
}

const upTo = (length: number): number[] => Array.from({ length }, (_, at) => at);

/** Two sets of 20 files peak for an hour each day, 12 hours apart. Old logs have the first `taught` days. */
function daily(taught: number, days: number, counted: number, speed: number): Load {
  const requests = upTo(2 * days).flatMap((peak) =>
    upTo(20 * 30).map(
      (turn): Request => ({
        at: (4 + 12 * peak + turn / 600) * HOUR_MS - taught * DAY_MS,
        pop: 1,
        path: `/${peak % 2}/${(7 * turn + peak) % 20}`,
        kind: turn < 20 && peak >= 2 * (days - counted) ? 'first' : 'other',
      }),
    ),
  );
  return { speed, files: 30, requests };
}

export const LOADS: Readonly<Record<string, () => Load>> = {
  ingested: () => daily(13, 14, 1, 400),
  /** A signal names each article ten minutes before its readers. The source earns its trust with the first 100. */
  signal: () => ({
    speed: 150,
    files: 1_000,
    requests: upTo(140).flatMap((article): Request[] => {
      const [at, path] = [article * 3 * 60_000, `/articles/${article}`];
      const kind = article < 100 ? 'other' : 'first';
      return [
        { at, pop: 0, path, kind: 'signal' },
        ...upTo(POPS).map((pop): Request => ({ at: at + 600_000, pop, path, kind })),
      ];
    }),
  }),
};

async function play({ pops }: TestCluster, { speed, requests }: Load, now: () => number) {
  // The old logs take a while to import.
  const start = HOUR_MS * Math.ceil((now() + (requests.length / 10) * speed) / HOUR_MS);
  const sorted = requests.toSorted((a, b) => a.at - b.at);
  const old = sorted.filter(({ at }) => at < 0);
  const line = ({ at, pop, path }: Request) => ({
    at: Math.floor(start + at),
    client: `10.${pop}.0.1`,
    method: 'GET',
    url: path,
    host: HOST,
    status: 200,
    bytes: FILE_BYTES,
  });
  while (old.length > 0) {
    const observations = old.splice(0, 1_000).map(line);
    await elapse((observations.at(-1)!.at - now()) / speed, 'pace');
    await pops[0]!.rpc('ingest', { observations });
  }
  const counts = { first: 0, hits: 0 };
  for (const { at, pop, path, kind } of sorted.filter(({ at }) => at >= 0)) {
    if (start + at > now()) await elapse((start + at - now()) / speed, 'pace');
    if (kind === 'signal') {
      await pops[pop]!.rpc('signal', { url: `http://${HOST}${path}` });
      continue;
    }
    const { headers } = await http({ url: pops[pop]!.ready.http + path, headers: { host: HOST } });
    if (kind !== 'first') continue;
    counts.first += 1;
    counts.hits += Number(/; hit/.test(headers['cache-status'] ?? ''));
  }
  return counts;
}

/** Plays a load on real PoPs. Returns the number of first requests, and the hits among them. */
export async function firstRequests(load: Load) {
  const origin = Object.assign(await startOrigin(), { maxAge: 6 * 3_600, sizeOf: () => FILE_BYTES });
  let remove: () => void = () => undefined;
  const directory = scratch((removal) => {
    remove = removal;
  });
  const offset = Date.now() * (1 - load.speed);
  const cluster = await startCluster(directory, POPS, {
    origin: origin.url,
    charter: (toml) => toml.replace('"*"', `"${HOST}"`).replace('horizon = "10m"', ''),
    flags: () => [
      '--storage-max-object=1MiB',
      `--clock-speed=${load.speed}`,
      `--clock-offset=${offset}ms`,
      `--storage-budget=${Math.round(1.05 * load.files * FILE_BYTES)}`,
    ],
  });
  try {
    await cluster.meshed();
    return await play(cluster, load, () => offset + load.speed * Date.now());
  } finally {
    await Promise.all([...cluster.pops.map((pop) => pop.stop('SIGKILL')), origin.close()]);
    remove();
  }
}
