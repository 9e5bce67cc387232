import { join } from 'node:path';
import { table } from '../../../node/platform/terminal.ts';
import type { BenchOptions, BenchResult } from '../bench.ts';
import { say } from '../processes.ts';
import { useBundle } from '../race/bundle.ts';
import { canRace, runIsolated } from '../race/isolation.ts';
import { median } from '../statistics.ts';
import { CONTENDERS, LINKS, LOADS, type Round, type Rounds, type Task } from './plan.ts';

const USUAL = 'equal:all equal:ranges equal:later half:all equal:preload weak:all equal:dies'.split(' ');

export const USAGE = `npm run bench -- spread [LINKS:LOAD…] [OPTION…]
Measures the time until the last of five PoPs has a new large file, beside nginx with a shield. Needs root on Linux.
LINKS is one of ${Object.keys(LINKS).join(', ')}, and LOAD one of ${LOADS.join(', ')}.
Default: ${USUAL.join(' ')}.`;

export const FLAGS = {
  mib: 'Size of the file, 9 to 512. Default: 64.',
  rounds: 'Rounds of each race, whose medians are reported. Default: 3.',
};

function taskOf(race: string, { mib = '64', rounds = '3' }: BenchOptions['flags']): Task {
  const [links = '', name] = race.split(':');
  const load = LOADS.find((one) => one === name);
  if (!Object.hasOwn(LINKS, links) || !load) throw new Error(`unknown race ${race}\n${USAGE}`);
  if (!(Number(mib) >= 9 && Number(mib) <= 512)) throw new Error(`--mib ${mib}: expected 9 to 512`);
  if (!/^[1-9]\d?$/.test(rounds)) throw new Error(`--rounds ${rounds}: expected 1 to 99`);
  return { links: links as Task['links'], load, size: Number(mib) * 2 ** 20, rounds: Number(rounds) };
}

/** After a PoP has died, the next round needs new servers. */
async function play(task: Task): Promise<Rounds> {
  const atOnce = task.load === 'dies' ? 1 : task.rounds;
  const all: Rounds = { nginx: [], 'nginx-shield': [], presage: [] };
  while (all.presage.length < task.rounds) {
    const track = join(import.meta.dirname, 'track.ts');
    const some = await runIsolated<Task, Rounds>(track, { ...task, rounds: atOnce });
    for (const name of Object.keys(all) as (keyof Rounds)[]) all[name].push(...some[name]);
  }
  return all;
}

const medianOf = (rounds: readonly Round[], figure: keyof Round) => median(rounds.map((one) => one[figure]));

export async function run({ cases, flags, json }: BenchOptions): Promise<BenchResult> {
  const tasks = (cases.length > 0 ? cases : USUAL).map((race) => ({ race, task: taskOf(race, flags) }));
  if (!canRace()) throw new Error('the race needs root on Linux, nginx, iproute2 and util-linux');
  useBundle();
  const races = [];
  for (const { race, task } of tasks) {
    say(race);
    const rounds = await play(task);
    const best = Math.min(medianOf(rounds.nginx, 'lastS'), medianOf(rounds['nginx-shield'], 'lastS'));
    races.push({ race, rounds, best });
    say(
      `  ${rounds.presage.map(({ lastS }) => lastS.toFixed(1)).join(', ')} s, against ${best.toFixed(1)} s`,
    );
  }
  const rows = races.flatMap(({ race, rounds, best }) =>
    Object.entries(CONTENDERS).map(([name, title]) => {
      const of = (figure: keyof Round) => medianOf(rounds[name as keyof Rounds], figure);
      const figures = [
        of('lastS'),
        of('lastS') / best,
        of('meanS'),
        of('origin'),
        of('firstPop'),
        of('cpuMs'),
      ];
      return [race, title, ...figures.map((figure) => figure.toFixed(2))];
    }),
  );
  const titles = [
    'race',
    'contender',
    'last, s',
    'ratio',
    'mean, s',
    'origin ×',
    'first PoP ×',
    'CPU ms/MiB',
  ];
  if (!json) process.stdout.write(`${table(titles, rows)}\n`);
  const { race, rounds, best: peer } = races[0]!;
  const ours = medianOf(rounds.presage, 'lastS');
  const runs = rounds.presage.map(({ lastS }) => lastS);
  return { name: 'spread', unit: `s (${race})`, ours, peer, ratio: ours / peer, runs, rows: races };
}
