import { ringLayout } from '../../../node/cli/simulation/layout.ts';
import { PresagePolicy } from '../../../node/cli/simulation/presage.ts';
import { type Policy, Replay, type ReplayOptions } from '../../../node/cli/simulation/replay.ts';
import type { Trace } from '../../../node/cli/simulation/trace.ts';
import type { BenchOptions, BenchResult } from '../bench.ts';
import { absent } from '../data-sets.ts';
import { networkBacktest } from '../forecast/models.ts';
import { m4Hourly } from '../forecast-data.ts';
import { SITES } from '../foresight.ts';
import { publishingSite, readAudience } from '../publisher.ts';
import { longTail, movingCrowd } from '../race/loads/generated.ts';
import { POPS } from '../race/worlds.ts';
import { optionsOf, readLog } from '../traces.ts';
import { postedArticles, traceOf, viralClips } from './loads.ts';
import { Altered, WithBursts, WithSignals } from './policies.ts';

const RECIPE = { seed: 1, rate: 30, seconds: 300, warmUp: 0 };

/** A figure without and with a mechanism. Lower is better. */
type Pair = readonly [off: number, on: number];

/** Returns the mean latency beyond the round trip to the PoP, ms, with storage for a share of all bytes. */
function waitMs(
  trace: Trace,
  share: number,
  policy: Policy = new PresagePolicy(),
  changes: Partial<ReplayOptions> = {},
): number {
  const { latencyMs } = new Replay(trace, { ...optionsOf(trace, share), ...changes }, policy).run();
  return latencyMs.mean - ringLayout(POPS).clientMs;
}

const MECHANISMS: Readonly<Record<string, () => Pair | Promise<Pair>>> = {
  async forecasts() {
    const trace = publishingSite(await readAudience(POPS), SITES.touring!);
    return [waitMs(trace, 0.1, new PresagePolicy({ hasForecasts: false })), waitMs(trace, 0.1)];
  },
  network() {
    const samples = m4Hourly();
    if (!samples) throw new Error(absent('m4-hourly-train.csv'));
    const errors = networkBacktest(samples, 0);
    return [100 * errors.without, 100 * errors.with];
  },
  parents() {
    const trace = traceOf(longTail({ ...RECIPE, rate: 1, seconds: 3_600 }).requests, 200_000);
    return [waitMs(trace, 0.1, new PresagePolicy(), { shield: 'off' }), waitMs(trace, 0.1)];
  },
  trends() {
    const trace = traceOf(movingCrowd(RECIPE).requests);
    const without = new Altered(({ trends }) => {
      trends.visited = () => undefined;
    });
    return [waitMs(trace, 0.1, without), waitMs(trace, 0.1)];
  },
  bursts() {
    const trace = viralClips();
    return [waitMs(trace, 1), waitMs(trace, 1, new WithBursts())];
  },
  async companions() {
    const trace = await readLog('nasa-http-1995-08-01.tsv');
    const without = new Altered((utility) => {
      const visit = utility.visit.bind(utility);
      // Trends need the visits too.
      utility.visit = (...step) => visit(...step).filter(({ kind }) => kind !== 'companions');
    });
    return [waitMs(trace, 0.02, without), waitMs(trace, 0.02)];
  },
  async trails() {
    const trace = await readLog('maven-ci-2023.tsv.gz');
    const without = new Altered((utility) => {
      utility.inSequence = () => undefined;
    });
    return [waitMs(trace, 0.1, without), waitMs(trace, 0.1)];
  },
  signals() {
    const { trace, posts } = postedArticles();
    return [waitMs(trace, 1, new WithSignals([])), waitMs(trace, 1, new WithSignals(posts))];
  },
};

export const USAGE = `npm run bench -- mechanisms [${Object.keys(MECHANISMS).join('|')}…] [--json]`;

/** Switches off one mechanism after the other, on a load that suits it. */
export async function run({ cases, json }: BenchOptions): Promise<BenchResult> {
  const rows: { mechanism: string; off: number; on: number; ratio: number }[] = [];
  for (const mechanism of cases.length > 0 ? cases : Object.keys(MECHANISMS)) {
    const measure = MECHANISMS[mechanism];
    if (!measure) throw new Error(`no mechanism is called ${mechanism}; usage: ${USAGE}`);
    const [off, on] = await measure();
    rows.push({ mechanism, off, on, ratio: Number((on / off).toFixed(3)) });
    const gain = (100 * (1 - on / off)).toFixed(1);
    if (!json)
      process.stdout.write(`${mechanism}: off ${off.toFixed(2)}, on ${on.toFixed(2)}, gain ${gain} %\n`);
  }
  const { mechanism, off, on, ratio } = rows[0]!;
  const runs = rows.map((row) => row.ratio);
  return { name: 'mechanisms', unit: `with ${mechanism}`, ours: on, peer: off, ratio, runs, rows };
}
