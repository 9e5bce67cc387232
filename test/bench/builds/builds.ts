import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import type { BenchOptions, BenchResult } from '../bench.ts';
import { absent, dataPath } from '../data-sets.ts';
import { canRace, runIsolated } from '../race/isolation.ts';
import { WORLDS } from '../race/worlds.ts';
import { readJobs } from './jobs.ts';
import type { Builds, Heat } from './track.ts';

const MAVEN = 'maven-ci-2023.tsv.gz';
const LANES: readonly Heat['lane'][] = ['trails', 'no-trails', 'nginx-shield'];

export const USAGE = `npm run bench -- builds [LANE…] [OPTION…]
Repeats five builds, each at a PoP that has not seen it, across real distances. Needs root on Linux.
LANE is one of ${LANES.join(', ')}. Default: all, side by side.`;

export const FLAGS = {
  log: `Access log in which each client is a job. Default: ${MAVEN} in PRESAGE_DATA.`,
  files: 'Number of files after which each job ends. Default: all.',
  out: 'Directory for every request, and for the logs and metrics of the servers.',
};

/** Returns the time of the build at each PoP, and then their sum, s. */
const secondsOf = ({ downloads }: Builds): number[] =>
  [...downloads, downloads.flat()].map(
    (job) => Math.round(job.reduce((sum, { ms }) => sum + ms, 0) / 100) / 10,
  );

export async function run({ cases, flags, json }: BenchOptions): Promise<BenchResult> {
  const { log = dataPath(MAVEN), files = 'Infinity', out } = flags;
  const lanes = LANES.filter((lane) => cases.length === 0 || cases.includes(lane));
  if (lanes.length < cases.length) throw new Error(`unknown lane; choose from ${LANES.join(', ')}`);
  if (!(Number(files) >= 1)) throw new Error(`--files ${files}: expected a number from 1`);
  if (log === undefined) throw new Error(`${absent(MAVEN)}, or use --log`);
  if (!canRace()) throw new Error('this benchmark needs root on Linux, nginx, iproute2 and util-linux');
  if (out !== undefined) mkdirSync(out, { recursive: true });
  const world = WORLDS.global;
  const jobs = await readJobs(log, Number(files));
  const track = join(import.meta.dirname, 'track.ts');
  const rows = await Promise.all(
    lanes.map(async (lane) => {
      const builds = await runIsolated<Heat, Builds>(track, { ...jobs, lane, world, out });
      return {
        lane,
        seconds: secondsOf(builds),
        originRequests: builds.originRequests,
        lateMs: builds.lateMs,
      };
    }),
  );
  const pops = jobs.projects.map(({ second }, pop) => `${world.pops[pop]}, ${second.length} files`);
  const head = ['seconds', ...pops, 'sum', 'requests at the origin', 'packets late by, ms'];
  const lines = rows.map((row) => [row.lane, ...row.seconds, row.originRequests, Math.round(row.lateMs)]);
  if (!json)
    for (const line of [head, head.map(() => '---'), ...lines])
      process.stdout.write(`| ${line.join(' | ')} |\n`);
  const [ours = [], peer = ours] = rows.map(({ seconds }) => seconds);
  const ratios = ours.map((seconds, pop) => Number((seconds / peer[pop]!).toFixed(2)));
  return {
    name: 'builds',
    unit: 's',
    ours: ours.at(-1)!,
    peer: peer.at(-1)!,
    ratio: ratios.at(-1)!,
    runs: ratios.slice(0, -1),
    rows,
  };
}
