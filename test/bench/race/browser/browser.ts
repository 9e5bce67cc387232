import { existsSync, mkdirSync, rmSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { PRESAGE } from '../../../e2e/daemon.ts';
import { findProgram } from '../../../support/programs.ts';
import type { BenchOptions, BenchResult } from '../../bench.ts';
import { useBundle } from '../bundle.ts';
import { canRace, runIsolated } from '../isolation.ts';
import { CONTENDERS_MAX } from '../network/ports.ts';
import { type Entrant, LINKS, type Outcome, PAGES, type Plan, type Sample, VISITS } from './plan.ts';
import { fetchSites } from './sites.ts';
import { firstVisits, tablesOf, timeOf } from './table.ts';

const BUILT_IN = ['presage', 'nginx', 'origin', 'bare'];
const COMPRESSES_ALL = { html: false, text: true };

export const USAGE = `npm run bench -- race browser [CONTENDER…] [OPTION…]
Chromium opens real sites over TLS and HTTP/2, through three PoPs of each contender. Needs root on Debian 12.
CONTENDER is presage, nginx (tuned, with a shield), origin (no CDN), bare (Presage without a preset), or NAME=CHECKOUT
for another version, which has no preset if NAME begins with bare. The first is compared with the others. Default: presage nginx.`;

export const FLAGS = {
  rounds: 'Times that each visit is repeated, with new files. Default: 3.',
  pages: `Some of ${Object.keys(PAGES)}. Default: all.`,
  visits: `Some of ${Object.keys(VISITS)}. Default: all.`,
  link: `${Object.entries(LINKS)
    .map(([name, { mbit, ms }]) => `${name} (${mbit} Mbit/s, ${ms} ms)`)
    .join(' or ')}. Default: broadband.`,
  gzip: 'What the origin compresses: html, or all text. Default: html.',
  out: "Directory for the logs, and for visits.jsonl with every file's times, size and Cache-Status.",
};

function oneOf<Name extends string>(flag: string, choices: Record<Name, unknown>, value: string): Name {
  if (Object.hasOwn(choices, value)) return value as Name;
  throw new Error(`--${flag} ${value}: choose from ${Object.keys(choices).join(', ')}`);
}

const someOf = <Name extends string>(
  flag: string,
  choices: Record<Name, unknown>,
  list: string | undefined,
): Name[] => (list?.split(',') ?? Object.keys(choices)).map((value) => oneOf(flag, choices, value));

function entrantOf(word: string): Entrant {
  if (BUILT_IN.includes(word)) return { name: word, program: PRESAGE };
  const [, name, checkout] = /^([a-z][a-z\d-]*)=(.+)$/.exec(word) ?? [];
  if (!name || !checkout)
    throw new Error(`unknown contender ${word}; choose from ${BUILT_IN.join(', ')}, or write name=CHECKOUT`);
  const program = resolve(checkout, 'node/presage.ts');
  if (!existsSync(program)) throw new Error(`${word}: ${program} does not exist`);
  return { name, program };
}

function planOf({ cases, flags }: BenchOptions): Plan {
  const entrants = (cases.length > 0 ? cases : ['presage', 'nginx']).map(entrantOf);
  if (entrants.length > Math.min(CONTENDERS_MAX, new Set(entrants.map(({ name }) => name)).size))
    throw new Error(`expected at most ${CONTENDERS_MAX} contenders, with different names`);
  const rounds = Number(flags.rounds ?? 3);
  if (!Number.isInteger(rounds) || rounds < 1)
    throw new Error(`--rounds ${flags.rounds}: expected 1 or more`);
  // The shell takes less processor time from the contenders.
  const chromium = findProgram('chromium-headless-shell') ?? findProgram('chromium');
  if (!chromium || !canRace())
    throw new Error(
      'this race needs root on Linux, chromium-headless-shell or chromium, nginx, iproute2 and util-linux',
    );
  return {
    // Other checkouts run from their sources, so this one must too if it is compared with them.
    entrants: cases.every((word) => BUILT_IN.includes(word))
      ? entrants.map(({ name }) => ({ name, program: useBundle() }))
      : entrants,
    rounds,
    pages: someOf('pages', PAGES, flags.pages),
    visits: someOf('visits', VISITS, flags.visits),
    link: oneOf('link', LINKS, flags.link ?? 'broadband'),
    compressesAll: COMPRESSES_ALL[oneOf('gzip', COMPRESSES_ALL, flags.gzip ?? 'html')],
    sites: fetchSites(),
    chromium,
    out: flags.out === undefined ? undefined : resolve(flags.out),
  };
}

export async function run(options: BenchOptions): Promise<BenchResult & Pick<Outcome, 'traffic'>> {
  const plan = planOf(options);
  if (plan.out !== undefined) {
    mkdirSync(plan.out, { recursive: true });
    for (const file of ['visits.jsonl', 'origin.log']) rmSync(join(plan.out, file), { force: true });
  }
  const outcome = await runIsolated<Plan, Outcome>(join(import.meta.dirname, 'track.ts'), plan);
  if (!options.json) process.stdout.write(`\n${tablesOf(plan, outcome)}\n`);
  const samples = firstVisits(outcome.samples);
  const paintOf = (lane: number, some: readonly Sample[]) => timeOf(some, plan.entrants[lane]?.name, 'paint');
  const ratioOf = (some: readonly Sample[]) => Number((paintOf(0, some) / paintOf(1, some)).toFixed(2));
  return {
    name: 'race browser',
    unit: 'ms to the largest paint',
    ours: paintOf(0, samples),
    peer: paintOf(1, samples),
    ratio: ratioOf(samples),
    runs: [...Map.groupBy(samples, ({ round }) => round).values()].map(ratioOf),
    rows: outcome.samples.map(({ files: _, ...figures }) => figures),
    traffic: outcome.traffic,
  };
}
