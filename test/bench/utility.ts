import { nullLoad } from '../../node/cli/demo/load/null.ts';
import type { DisruptionOptions } from '../../node/cli/simulation/disruptions.ts';
import { type Layout, ringLayout } from '../../node/cli/simulation/layout.ts';
import { byLongitude } from '../../node/cli/simulation/longitudes.ts';
import { REACTIVE_POLICIES } from '../../node/cli/simulation/policies.ts';
import { PresagePolicy } from '../../node/cli/simulation/presage.ts';
import { type Policy, Replay } from '../../node/cli/simulation/replay.ts';
import { withSlices } from '../../node/cli/simulation/slices.ts';
import { type Trace, TraceBuilder, topLevelDomain } from '../../node/cli/simulation/trace.ts';
import { table } from '../../node/platform/terminal.ts';
import { hash32 } from '../../protocol/core/math/rendezvous.ts';
import type { BenchOptions, BenchResult } from './bench.ts';
import { FLEETING_LOADS, spread } from './fleeting-loads.ts';
import { mean } from './statistics.ts';
import { optionsOf, POPS, readLog } from './traces.ts';
import { youngForecasts } from './young.ts';

const CRAN = 'cran-downloads-2014-05.tsv.gz';
const LOGS = ['nasa-http-1995-08-01.tsv', 'wikipedia-top-pages-2012-02.tsv.gz', CRAN];
const MORE_LOGS = ['apache-combined-2015-05.log', 'hotel-2018.tsv.gz', 'maven-ci-2023.tsv.gz'];
/** Storage of each PoP as a share of the unique bytes of the log. */
const SHARES = [0.02, 0.1, 1];

/** Time after which each resource of a renamed log gets another URL, ms. */
const RENAMED_MS = 12 * 3_600_000;

/** Renames each URL every 12 hours, at staggered times, so that old request counts become useless. */
const renamed = (url: string, at: number): string =>
  `${url} ${Math.floor(at / RENAMED_MS + hash32(url) / 2 ** 32)}`;

/** Random independent requests, as `presage demo --load null` sends them. */
function randomRequests(): Trace {
  const load = nullLoad({ seed: 1, start: 0, durationMs: 86_400_000, regions: POPS });
  const builder = new TraceBuilder();
  for (const { at, region, client, path } of load.requests)
    builder.add({ at, client: `${client}.r${region}`, key: path, bytes: load.files.get(path)?.size ?? 0 });
  return builder.finish(POPS, topLevelDomain);
}

/** A figure of Presage (`ours`) and of a reference (`peer`). */
interface Row extends Readonly<Record<string, string | number>> {
  readonly ours: number;
  readonly peer: number;
}

/** Compares the mean latency with that of caches that evict the least recently used and fetch from each other. */
function* againstCooperative(log: string, trace: Trace, shares = SHARES): Iterable<Row> {
  const cooperative = REACTIVE_POLICIES.find(({ name }) => name === 'cooperative');
  if (!cooperative) throw new Error('no policy is called cooperative');
  for (const share of shares) {
    const options = optionsOf(trace, share);
    const sliced = withSlices(trace);
    const play = (policy: Policy) => new Replay(sliced, options, policy).run();
    const [ours, peer] = [play(new PresagePolicy()), play(cooperative)];
    yield {
      log,
      storage: share,
      ours: ours.latencyMs.mean,
      peer: peer.latencyMs.mean,
      latency: ours.latencyMs.mean / peer.latencyMs.mean,
      originBytes: ours.originBytes / peer.originBytes,
      unused: ours.wastedBytes / Math.max(1, ours.prefetchedBytes),
      copied: ours.prefetchedBytes / trace.bytes,
    };
  }
}

/** PoPs on one continent, 30 or 55 ms from each other, and an origin that takes 200 ms. */
const CONTINENT: Layout = {
  ...ringLayout(POPS),
  distances: [0, 1, 2, 3, 4].map((from) =>
    [0, 1, 2, 3, 4].map((to) => [0, 27, 52, 52, 27].at(from - to) ?? 0),
  ),
  originMs: new Array<number>(POPS).fill(200),
  thinkMs: 200,
  fetchRate: 10 << 20,
};

/** Compares the mean latency in the hour after each disruption with and without warming. `targets`: ms for each log. */
async function* disrupted(disruption: DisruptionOptions, targets: readonly number[]): AsyncIterable<Row> {
  for (const [index, log] of LOGS.entries()) {
    const trace = await readLog(log);
    const options = { ...optionsOf(trace, 0.1, CONTINENT), ...disruption };
    const play = (warms: boolean) => new Replay(trace, { ...options, warms }, new PresagePolicy()).run();
    const [ours, peer] = [play(true), play(false)];
    yield {
      log,
      ours: ours.aftermath?.meanMs ?? 0,
      peer: peer.aftermath?.meanMs ?? 0,
      target: targets[index] ?? 0,
      hits: ours.aftermath?.hitRatio ?? 0,
      hitsWithout: peer.aftermath?.hitRatio ?? 0,
      originBytes: ours.originBytes / peer.originBytes,
    };
  }
}

/** Each case holds one trace at a time. */
const CASES: Readonly<Record<string, () => AsyncIterable<Row> | Iterable<Row>>> = {
  async *logs() {
    for (const log of LOGS) yield* againstCooperative(log, await readLog(log));
  },
  async *'more-logs'() {
    for (const log of MORE_LOGS) yield* againstCooperative(log, await readLog(log), [0.1, 1]);
  },
  *fleeting() {
    for (const [name, load] of Object.entries(FLEETING_LOADS))
      yield* againstCooperative(name, spread(load(1), POPS), [0.1, 1]);
  },
  async *renamed() {
    for (const log of LOGS)
      yield* againstCooperative(`${log}, URLs renamed every 12 h`, await readLog(log, renamed));
  },
  random: () => againstCooperative('random independent requests', randomRequests()),
  purge: () => disrupted({ purgeEveryS: 6 * 3_600 }, [26, 55, 60]),
  'new-pop': () => disrupted({ newPopEveryS: 6 * 3_600 }, [21, 34, 60]),
  async *longitude() {
    const trace = await readLog(CRAN, undefined, byLongitude(POPS));
    for (const row of againstCooperative(`${CRAN}, by longitude`, trace, [0.1]))
      yield { ...row, target: 0.705 };
  },
  young: () =>
    youngForecasts().map(({ ageS, error, lastWindow, bias }) => ({
      ageS,
      ours: error,
      peer: lastWindow,
      bias,
    })),
};

export const USAGE = `npm run bench -- utility [${Object.keys(CASES).join('|')}…] [--json]`;

/** `ours` and `peer` are the means of the first case; for `logs`, with storage for 10 % of the unique bytes. */
export async function run({ json, cases }: BenchOptions): Promise<BenchResult> {
  const rows: Row[] = [];
  for (const name of cases.length > 0 ? cases : Object.keys(CASES)) {
    const measure = CASES[name];
    if (!measure) throw new Error(`no case is called ${name}; usage: ${USAGE}`);
    const found: Row[] = [];
    for await (const row of measure()) found.push(row);
    rows.push(...found.map((row) => ({ case: name, ...row })));
    const cells = found.map((row) =>
      Object.values(row).map((cell) => (typeof cell === 'number' ? Number(cell.toFixed(3)) : cell)),
    );
    if (!json) process.stdout.write(`${name}\n${table(Object.keys(found[0] ?? {}), cells)}\n\n`);
  }
  const first = rows.filter((row) => row.case === rows[0]?.case && (row.storage ?? 0.1) === 0.1);
  const runs = first.map(({ ours, peer }) => ours / peer);
  return {
    name: 'utility',
    unit: `as the mean of the case ${rows[0]?.case}`,
    ours: mean(first.map(({ ours }) => ours)),
    peer: mean(first.map(({ peer }) => peer)),
    ratio: mean(runs),
    runs,
    rows,
  };
}
