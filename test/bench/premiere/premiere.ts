import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { scratch } from '../../e2e/daemon.ts';
import { installed } from '../../support/programs.ts';
import type { BenchOptions, BenchResult } from '../bench.ts';
import { say } from '../processes.ts';
import { useBundle } from '../race/bundle.ts';
import { canRace, runTogether } from '../race/isolation.ts';
import { firstPops, popCountOf } from '../race/worlds.ts';
import { mean } from '../statistics.ts';
import { CONTENDERS, type Contender } from './contenders/cdn.ts';
import { figuresOf, type Run, type Task } from './figures.ts';
import { PHASES } from './program.ts';
import { meansOf, partsOf, tablesOf } from './tables.ts';

export const USAGE = `npm run bench -- premiere [CONTENDER…] [OPTION…]
Races the bundle of Presage against gdnsd with nginx and a shield: full stores, purges, a viral clip, a live event, a dead PoP and
a changed rule. Needs root on Linux, and 8 GB of memory for each contender that plays.
CONTENDER is one of ${Object.keys(CONTENDERS).join(', ')}. Default: all, in five minutes each.
Contenders that are joined, as in presage+nginx, play at the same time. At most one of them may be Presage.
Untold contenders do not know of the live event. With the feed, Presage watches it, and a script warms nginx.`;

export const FLAGS = {
  seeds: 'One run for each, such as 1,2,3. The figures are their means. Default: 1.',
  pops: 'PoPs of each contender, 3 to 5. Use fewer if runs starve. Default: 5.',
  until: `The last phase that is played: ${PHASES.slice(1).join(', ')}. Default: rule.`,
  site: `Further TOML for each site of Presage, such as 'shield = "home"'.`,
  out: 'Directory for every request, the logs of the servers, and the installed cluster (2.5 GB). Runs that it already has are not repeated.',
};

/** Contenders that play together have the same audience. This offset keeps their requests from coinciding, ms. */
const TURN_MS = 700;

const fileOf = ({ out, contender, seed }: Task): string => join(out, `${contender}-${seed}.json`);
const readRun = (task: Task): Run => JSON.parse(readFileSync(fileOf(task), 'utf8'));
const isPlayed = (task: Task): boolean =>
  existsSync(fileOf(task)) && readRun(task).costs.length > PHASES.indexOf(task.until);

/** Plays the tasks at the same time, and saves their runs. */
async function play(tasks: readonly Task[]): Promise<void> {
  if (tasks.length === 0) return;
  useBundle();
  say(`${tasks.map(({ contender }) => contender).join(' and ')}, seed ${tasks[0]!.seed}`);
  const runs = await runTogether<Task, Run>(join(import.meta.dirname, 'track.ts'), tasks);
  for (const [at, task] of tasks.entries()) {
    say(`  the emptiest store of ${task.contender} has ${runs[at]!.stored} files`);
    writeFileSync(fileOf(task), JSON.stringify(runs[at]));
  }
}

/** Parses contenders that play together, such as `presage+nginx`. */
function groupOf(word: string): Contender[] {
  const group = word.split('+') as Contender[];
  const unknown = group.find((name) => !Object.hasOwn(CONTENDERS, name));
  if (unknown !== undefined)
    throw new Error(`unknown contender ${unknown}; choose from ${Object.keys(CONTENDERS).join(', ')}`);
  // Two would install their clusters into the same directory.
  if (group.filter((name) => CONTENDERS[name].server === 'presage').length > 1)
    throw new Error(`${word}: only one Presage can play at a time`);
  return group;
}

/** Sets the exit code to 1 if Presage has given a wrong response, or a command has failed. */
export async function run({ json, cases, flags }: BenchOptions): Promise<BenchResult> {
  const groups = (cases.length > 0 ? cases : Object.keys(CONTENDERS)).map(groupOf);
  if (new Set(groups.flat()).size < groups.flat().length) throw new Error('name each contender only once');
  const pops = firstPops(popCountOf(flags.pops));
  const { seeds = '1', site = '' } = flags;
  if (!/^\d+(,\d+)*$/.test(seeds)) throw new Error(`--seeds ${seeds}: expected numbers, such as 1,2,3`);
  const until = PHASES.slice(1).find((phase) => phase === (flags.until ?? 'rule'));
  if (!until) throw new Error(`--until ${flags.until}: choose from ${PHASES.slice(1).join(', ')}`);
  const played = PHASES.slice(0, PHASES.indexOf(until) + 1);
  if (!(canRace() && installed('gdnsd', 'unbound')))
    throw new Error('the premiere needs root on Linux, nginx, gdnsd, unbound, iproute2 and util-linux');
  const root = flags.out ? resolve(flags.out) : scratch((remove) => void process.once('exit', remove));
  const out = join(root, `${pops.length}-pops`);
  mkdirSync(out, { recursive: true });

  const runs = new Map(groups.flat().map((contender): [Contender, Run[]] => [contender, []]));
  for (const seed of seeds.split(',').map(Number))
    for (const group of groups) {
      const tasks = group.map(
        (contender, turn): Task => ({ contender, seed, pops, delayMs: turn * TURN_MS, until, site, out }),
      );
      await play(tasks.filter((task) => !isPlayed(task)));
      for (const task of tasks) runs.get(task.contender)!.push(readRun(task));
    }

  const rows = partsOf(runs, played).map((part) => ({
    phase: part.phase,
    contender: part.contender,
    ...meansOf(part),
  }));
  if (!json) process.stdout.write(`${pops.length} PoPs, seeds ${seeds}\n${tablesOf(runs, played)}`);
  if (rows.some(({ contender, wrong }) => wrong > 0 && CONTENDERS[contender].server === 'presage'))
    process.exitCode = 1;
  for (const [contender, all] of runs)
    for (const { seed, failedCommands } of all)
      for (const [failure, { length }] of Map.groupBy(failedCommands, String)) {
        say(`${contender}, seed ${seed}: ${length} × ${failure}`);
        process.exitCode = 1;
      }
  const waitsOf = (name: Contender) =>
    (runs.get(name) ?? []).map((one) => Math.round(figuresOf(one, played.slice(1)).meanMs));
  const [ours, peer] = [mean(waitsOf('presage')), mean(waitsOf('nginx'))];
  return { name: 'premiere', unit: 'ms', ours, peer, ratio: ours / peer, runs: waitsOf('presage'), rows };
}
