import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { table } from '../../../node/platform/terminal.ts';
import { scratch } from '../../e2e/daemon.ts';
import { installed } from '../../support/programs.ts';
import type { BenchOptions, BenchResult } from '../bench.ts';
import { say } from '../processes.ts';
import { canRace, runIsolated } from '../race/isolation.ts';
import { mean } from '../statistics.ts';
import { CONTENDERS, type Contender } from './contenders/cdn.ts';
import { COLUMNS, type Figures, figuresOf, type Run, type Task } from './figures.ts';
import { PHASES } from './program.ts';

export const USAGE = `npm run bench -- premiere [CONTENDER…] [OPTION…]
Races Presage against gdnsd with nginx and a shield: full stores, purges, a viral clip, a live event, a dead PoP and
a changed rule. Needs root on Linux, and 8 GB of memory.
CONTENDER is one of ${Object.keys(CONTENDERS).join(', ')}. Default: all, in five minutes each.
Untold contenders do not know of the live event. With the feed, Presage watches it, and a script warms nginx.`;

export const FLAGS = {
  seeds: 'One run for each, such as 1,2,3. The figures are their means. Default: 1.',
  until: `The last phase that is played: ${PHASES.slice(1).join(', ')}. Default: rule.`,
  site: `Further TOML for each site of Presage, such as 'shield = "home"'.`,
  out: 'Directory for every request, the logs of the servers, and the installed cluster (2.5 GB). Runs that it already has are not repeated.',
};

const FIELDS = Object.keys(COLUMNS) as (keyof Figures)[];

async function play(task: Task): Promise<Run> {
  const file = join(task.out, `${task.contender}-${task.seed}.json`);
  const earlier: Run | undefined = existsSync(file) && JSON.parse(readFileSync(file, 'utf8'));
  if (earlier && earlier.costs.length > PHASES.indexOf(task.until)) return earlier;
  say(`${task.contender}, seed ${task.seed}`);
  const played = await runIsolated<Task, Run>(join(import.meta.dirname, 'track.ts'), task);
  say(`  the emptiest store has ${played.stored} files`);
  writeFileSync(file, JSON.stringify(played));
  return played;
}

const meansOf = (all: readonly Figures[]) =>
  Object.fromEntries(FIELDS.map((field) => [field, mean(all.map((one) => one[field]))])) as Figures;
const cellOf = (value: number) => (Number.isNaN(value) ? '' : Number(value.toFixed(value < 20 ? 1 : 0)));

/** Sets the exit code to 1 if Presage has given a wrong response. */
export async function run({ json, cases, flags }: BenchOptions): Promise<BenchResult> {
  const contenders = (cases.length > 0 ? cases : Object.keys(CONTENDERS)) as Contender[];
  const unknown = contenders.find((name) => !Object.hasOwn(CONTENDERS, name));
  if (unknown)
    throw new Error(`unknown contender ${unknown}; choose from ${Object.keys(CONTENDERS).join(', ')}`);
  const { seeds = '1', site = '' } = flags;
  if (!/^\d+(,\d+)*$/.test(seeds)) throw new Error(`--seeds ${seeds}: expected numbers, such as 1,2,3`);
  const until = PHASES.slice(1).find((phase) => phase === (flags.until ?? 'rule'));
  if (!until) throw new Error(`--until ${flags.until}: choose from ${PHASES.slice(1).join(', ')}`);
  const counted = PHASES.slice(1, PHASES.indexOf(until) + 1);
  if (!(canRace() && installed('gdnsd', 'unbound')))
    throw new Error('the premiere needs root on Linux, nginx, gdnsd, unbound, iproute2 and util-linux');
  const out = flags.out ? resolve(flags.out) : scratch((remove) => void process.once('exit', remove));
  mkdirSync(out, { recursive: true });

  const runs = new Map(contenders.map((contender): [Contender, Run[]] => [contender, []]));
  for (const seed of seeds.split(',').map(Number))
    for (const [contender, played] of runs) played.push(await play({ contender, seed, until, site, out }));

  const rows = [...counted, 'all' as const].flatMap((phase) =>
    [...runs].map(([contender, played]) => ({
      phase,
      contender,
      ...meansOf(played.map((one) => figuresOf(one, phase === 'all' ? counted : [phase]))),
    })),
  );
  const cells = rows.map((row) => [row.phase, row.contender, ...FIELDS.map((field) => cellOf(row[field]))]);
  if (!json) process.stdout.write(`${table(['phase', 'contender', ...Object.values(COLUMNS)], cells)}\n`);
  if (rows.some(({ contender, wrong }) => wrong > 0 && CONTENDERS[contender].server === 'presage'))
    process.exitCode = 1;
  const waitsOf = (name: Contender) =>
    (runs.get(name) ?? []).map((one) => Math.round(figuresOf(one, counted).meanMs));
  const [ours, peer] = [mean(waitsOf('presage')), mean(waitsOf('nginx'))];
  return { name: 'premiere', unit: 'ms', ours, peer, ratio: ours / peer, runs: waitsOf('presage'), rows };
}
