import { basename, resolve } from 'node:path';
import type { BenchOptions, BenchResult } from '../bench.ts';
import { say } from '../processes.ts';
import { rounded } from '../statistics.ts';
import { type Contender, nginx, presage } from './contenders.ts';
import { type Crowd, describe, drawCrowd } from './crowd.ts';
import { NAMED } from './named.ts';
import { play } from './play.ts';
import { judge, summarize } from './verdict.ts';

// A search for refusals: what nginx serves whole, a PoP with default settings must serve whole, unless it has a reason.

export const USAGE = `npm run bench -- crowds [CROWD…] [--json]
CROWD is a seed, or one of ${Object.keys(NAMED).join(', ')}.
Needs nginx, 20,000 open files, and about half a minute for each crowd. The exit code is 1 if a refusal had no reason.`;

export const FLAGS = {
  seeds: 'number of crowds to draw, if none is named (10)',
  from: 'their first seed (1)',
  with: 'further checkouts to measure, with commas',
  only: 'the contenders to run, with commas: nginx, presage, or the name of a checkout',
};

function crowdOf(name: string): Crowd {
  if (Object.hasOwn(NAMED, name)) return NAMED[name as keyof typeof NAMED];
  if (!/^\d+$/.test(name)) throw new Error(`"${name}" is neither a seed nor the name of a crowd\n${USAGE}`);
  return drawCrowd(Number(name));
}

export async function run({ cases, flags }: BenchOptions): Promise<BenchResult> {
  const seeds = Array.from(
    { length: Number(flags.seeds ?? 10) },
    (_, at) => `${Number(flags.from ?? 1) + at}`,
  );
  const crowds = (cases.length > 0 ? cases : seeds).map((name) => ({ name, crowd: crowdOf(name) }));
  const others = (flags.with?.split(',') ?? []).map((path) => resolve(path));
  const contenders = Object.entries<Contender>({
    nginx,
    ...Object.fromEntries(others.map((path) => [basename(path), presage(path)])),
    presage: presage(),
  }).filter(([name]) => flags.only?.split(',').includes(name) ?? true);
  const rows = [];
  for (const { name, crowd } of crowds) {
    say(`${name}: ${describe(crowd)}`);
    let nginxFails = false;
    for (const [contender, start] of contenders) {
      const played = await play(crowd, start);
      const { requests, failures, seconds, peakMiB, enforced } = played;
      const verdict = judge(crowd, played);
      if (contender === 'nginx') nginxFails = failures.length > 0;
      const isFaulty = verdict.exceedsMemory || (verdict.faults > 0 && !nginxFails);
      const result = isFaulty ? 'FAULT' : failures.length === 0 ? 'whole' : 'excused';
      const state = contender === 'nginx' ? '' : `, ${peakMiB} MiB [${enforced.join(' ')}]`;
      say(`  ${contender.padEnd(9)}${result.padEnd(8)}${rounded(seconds)} s${state} ${summarize(failures)}`);
      rows.push({ crowd: name, contender, result, requests, seconds: rounded(seconds), peakMiB, ...verdict });
    }
  }
  const byContender = Map.groupBy(rows, ({ contender }) => contender);
  const count = (contender: string, wanted: string) =>
    byContender.get(contender)?.filter(({ result }) => result === wanted).length ?? Number.NaN;
  for (const [name] of contenders)
    say(
      `${name}: ${['whole', 'excused', 'FAULT'].map((result) => `${count(name, result)} ${result}`).join(', ')}`,
    );
  if (count('presage', 'FAULT') > 0) process.exitCode = 1;
  const [ours, peer] = [count('presage', 'whole'), count('nginx', 'whole')];
  return { name: 'crowds', unit: 'crowds served whole', ours, peer, ratio: ours / peer, runs: [ours], rows };
}
