import { appendFileSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';
import type { BenchOptions, BenchResult } from '../bench.ts';
import { absent, dataPath } from '../data-sets.ts';
import { say } from '../processes.ts';
import { median } from '../statistics.ts';
import { useBundle } from './bundle.ts';
import { COURSES, type Course } from './courses.ts';
import { figuresOf, requestLog } from './figures.ts';
import { canRace, runPlan } from './isolation.ts';
import { uniqueBytes } from './loads/load.ts';
import { CONTENDERS, type ContenderName } from './network/ports.ts';
import type { Plan } from './plan.ts';
import { predictedRatio } from './prediction.ts';
import { progressOf, type Run, ratioOf, tablesOf } from './table.ts';
import { popCountOf, shrunk, WORLDS } from './worlds.ts';

const NASA = 'nasa-http-1995-08-01.tsv';

export const USAGE = `npm run bench -- race [LOAD…] [OPTION…]
Races the bundle of Presage against nginx and nginx with a shield, across real distances. Needs root on Linux.
LOAD is one of ${Object.keys(COURSES).join(', ')}. Default: all, in 30 minutes per run.
The load browser, in which Chromium opens real sites, has options of its own: race browser --help.`;

export const FLAGS = {
  runs: 'Runs of each load, with the seeds 1, 2 and so on. Default: 1.',
  pops: 'PoPs of each contender, 3 to 5. Use fewer if runs starve. Default: 5.',
  results: 'File to which each run is appended. Runs that it already has are not repeated.',
  log: `Access log for regional and the loads that begin with log. Default: ${NASA} in PRESAGE_DATA.`,
  seconds: 'Duration of a run, including the warm-up. Default: that of the load.',
  'warm-up': 'Seconds at the start that are not counted. Default: 60, or the same share of --seconds.',
  rate: 'Requests per second at all PoPs together. Default: that of the load.',
  world: `Distances: ${Object.keys(WORLDS).join(', ')}. Default: those of the load.`,
  site: `Further TOML for the site in the charter, such as 'shield = "off"'.`,
  out: 'Directory for every request, and for the logs and metrics of the servers.',
};

type Flags = BenchOptions['flags'];

/** One run that is wanted. */
interface Heat {
  readonly name: string;
  readonly course: Course;
  readonly seed: number;
  readonly pops: number;
  /** Path of the access log, for the loads that play one. */
  readonly log: string;
  readonly site: string;
}

function numberOf(flags: Flags, name: keyof typeof FLAGS, min: number, max: number, usual: number): number {
  const value = Number(flags[name] ?? usual);
  if (value >= min && value <= max) return value;
  throw new Error(`--${name} ${flags[name]}: expected a number from ${min} to ${max}`);
}

function courseOf(name: string, flags: Flags): Course {
  const usual = Object.hasOwn(COURSES, name) ? COURSES[name] : undefined;
  if (!usual) throw new Error(`unknown load ${name}; choose from ${Object.keys(COURSES).join(', ')}`);
  const seconds = numberOf(flags, 'seconds', 10, 3_600, usual.seconds);
  const { world = usual.world } = flags;
  if (!Object.hasOwn(WORLDS, world))
    throw new Error(`--world ${world}: choose from ${Object.keys(WORLDS).join(', ')}`);
  return {
    ...usual,
    world: world as Course['world'],
    title: usual.isLog ? `${flags.log ? basename(flags.log) : 'NASA'}, ${usual.title}` : usual.title,
    seconds,
    warmUp: numberOf(flags, 'warm-up', 0, seconds - 1, (usual.warmUp * seconds) / usual.seconds),
    rate: numberOf(flags, 'rate', 1, 1_000, usual.rate),
  };
}

/** Lists every load once before any is repeated, so that an interrupted race has a whole table. */
function heatsOf({ cases, flags }: BenchOptions): Heat[] {
  const log = flags.log ?? dataPath(NASA);
  const courses = (cases.length > 0 ? cases : Object.keys(COURSES)).flatMap((name) => {
    const course = courseOf(name, flags);
    if (!course.isLog || log !== undefined) return [{ name, course, log: course.isLog ? log! : '' }];
    say(`${name} is skipped: ${absent(NASA)}, or use --log`);
    return [];
  });
  const pops = popCountOf(flags.pops);
  const seeds = Array.from({ length: numberOf(flags, 'runs', 1, 100, 1) }, (_, index) => index + 1);
  return seeds.flatMap((seed) =>
    courses.map((course) => ({ ...course, seed, pops, site: flags.site ?? course.course.site ?? '' })),
  );
}

const keyOf = ({ course: { title, seconds, warmUp, rate, world }, seed, pops, site }: Heat): string =>
  JSON.stringify([title, seconds, warmUp, rate, site, seed, world, pops]);

async function runHeat(heat: Heat, out: string | undefined, signal: AbortSignal): Promise<Run> {
  const { name, course, seed, pops, log, site } = heat;
  const load = await course.generate({ ...course, seed, pops }, log);
  const plan: Plan = {
    world: { ...shrunk(WORLDS[course.world], pops), uplinkMbit: course.uplinkMbit, loss: course.loss },
    isEvent: course.isEvent === true,
    load,
    warmUpMs: 1000 * course.warmUp,
    budget: Math.ceil(course.storage * uniqueBytes(load)),
    // A compressed log needs shorter epochs. They cannot shrink as much as the log without occupying the processors.
    epochS: Math.max(5, Math.round(30 / (load.speed ?? 1))),
    contenders: CONTENDERS,
    site,
    ...(out !== undefined && { out: resolve(out, `${name}-${seed}`) }),
  };
  if (plan.out !== undefined) mkdirSync(plan.out, { recursive: true });
  const { beganAt, lanes, conditions } = await runPlan(plan, signal);
  const figures = (contender: ContenderName) => {
    const lane = lanes[contender]!;
    if (plan.out !== undefined) writeFileSync(join(plan.out, `${contender}.tsv`), requestLog(lane, plan));
    return figuresOf(lane, plan);
  };
  return {
    key: keyOf(heat),
    title: course.title,
    pops: plan.world.pops,
    conditions,
    nginx: figures('nginx'),
    shield: figures('nginx-shield'),
    presage: figures('presage'),
    predicted: plan.isEvent ? null : await predictedRatio(plan, lanes.nginx!.samples, beganAt),
  };
}

function readResults(file: string | undefined): Map<string, Run> {
  const lines = file !== undefined && existsSync(file) ? readFileSync(file, 'utf8').split('\n') : [];
  const runs = lines.filter(Boolean).map((line): Run => JSON.parse(line));
  return new Map(runs.map((one) => [one.key, one]));
}

/** Prints the tables, also after Ctrl-C. Sets the exit code to 1 if a request failed or a run is missing. */
export async function run(options: BenchOptions): Promise<BenchResult> {
  const { results, out } = options.flags;
  const heats = heatsOf(options);
  if (!canRace()) throw new Error('the race needs root on Linux, nginx, iproute2 and util-linux');
  const finished = readResults(results);
  const interruption = new AbortController();
  const { signal } = interruption;
  for (const name of ['SIGINT', 'SIGTERM']) process.on(name, () => interruption.abort());
  for (const heat of heats.filter((one) => !finished.has(keyOf(one)))) {
    if (signal.aborted) break;
    useBundle();
    say(`${heat.course.title}, run ${heat.seed}`);
    try {
      const done = await runHeat(heat, out, signal);
      finished.set(done.key, done);
      if (results !== undefined) appendFileSync(results, `${JSON.stringify(done)}\n`);
      say(progressOf(done));
    } catch (error) {
      say(`  ${signal.aborted ? 'interrupted' : (error as Error).message}`);
    }
  }
  const runs = heats.flatMap((heat) => finished.get(keyOf(heat)) ?? []);
  if (runs.length === 0) throw new Error('no run has finished');
  if (!options.json) process.stdout.write(`\n${tablesOf(runs)}\n`);
  const hasErrors = runs.some(
    ({ nginx, shield, presage }) => nginx.errors + shield.errors + presage.errors > 0,
  );
  if (hasErrors || runs.length < heats.length) process.exitCode = 1;
  return resultOf(runs);
}

/** Summarizes the first load, and adds all runs for `--json`. */
function resultOf(all: readonly Run[]): BenchResult & { readonly all: readonly Run[] } {
  const runs = all.filter(({ title }) => title === all[0]?.title);
  const ratios = runs.map((one) => Number(ratioOf(one, 'mean').toFixed(2)));
  return {
    name: 'race',
    unit: `ms (${all[0]?.title})`,
    ours: Math.round(median(runs.map(({ presage }) => presage.mean))),
    peer: Math.round(median(runs.map(({ nginx, shield }) => Math.min(nginx.mean, shield.mean)))),
    ratio: median(ratios),
    runs: ratios,
    all,
  };
}
