import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { setPriority, tmpdir } from 'node:os';
import { basename, join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { BenchOptions, BenchResult } from '../bench.ts';
import { CORES } from '../http-servers.ts';
import { mainThreadSeconds, pin, residentMiB, runSeconds, say } from '../processes.ts';
import { median, rounded } from '../statistics.ts';
import { paced } from './browsers.ts';
import { type Contender, startNginxPair, startPresagePair } from './contenders.ts';
import { Loads, ON_DISK, POPULAR } from './loads.ts';
import { startOrigin } from './origin.ts';
import type { Files, Waits } from './visitor.ts';

// How long does a hit wait while its PoP does other work, and how much of that work can the PoP do?

const PHASES = {
  quiet: (_loads, seconds) => sleep(1_000 * seconds),
  misses: (loads, seconds) => paced(100, seconds, loads.miss),
  pages: (loads, seconds) => paced(10, seconds, loads.page),
  files: (loads, seconds) => paced(1, seconds, loads.file),
  'purge-prefix': (loads, seconds) => paced(10, seconds, () => loads.purge('prefix')),
  'purge-url': (loads, seconds) => paced(10, seconds, () => loads.purge('url')),
  'purge-tag': (loads, seconds) => paced(10, seconds, () => loads.purge('tag')),
  disk: (loads, seconds) => paced(100, seconds, loads.miss),
  epoch: () => sleep(31_000),
  'most-misses': (loads, seconds) => loads.most(48, seconds, loads.miss),
  'most-files': (loads, seconds) => loads.most(4, seconds, loads.file),
} satisfies Record<string, (loads: Loads, seconds: number) => Promise<void>>;
type Phase = keyof typeof PHASES;

export const USAGE = `npm run bench -- bystander [PHASE…] [--json]
PHASE is one of ${Object.keys(PHASES).join(', ')}, flood; by default all but flood.
In disk, the hits come from the disk, beside 100 misses a second. flood offers three times the rate of most-misses.
Needs root, nginx, two idle cores, and about three minutes for each run and checkout.`;

export const FLAGS = {
  runs: 'number of runs, whose medians are reported (3)',
  seconds: 'length of a phase (10)',
  flood: 'length of the flood, seconds (120)',
  with: 'further checkouts to measure, with commas',
  nginx: '"off" leaves nginx out',
};

type Row = Record<string, number>;

export async function run({ cases, flags }: BenchOptions): Promise<BenchResult> {
  const unknown = cases.find((name) => !(name in PHASES) && name !== 'flood');
  if (unknown) throw new Error(`no phase is named ${unknown}\n${USAGE}`);
  const phases = Object.keys(PHASES).filter(
    (name) =>
      cases.length === 0 || cases.includes(name) || (name === 'most-misses' && cases.includes('flood')),
  ) as Phase[];
  const seconds = {
    phase: Number(flags.seconds ?? 10),
    flood: cases.includes('flood') ? Number(flags.flood ?? 120) : 0,
  };
  const checkouts = new Map(flags.with?.split(',').map((path) => [basename(resolve(path)), resolve(path)]));
  const names = [...(flags.nginx === 'off' ? [] : ['nginx']), ...checkouts.keys(), 'presage'];
  pin(process.pid, CORES.load);
  const origin = await startOrigin();
  const all: { name: string; phase: string; row: Row }[] = [];
  for (let turn = 0; turn < Number(flags.runs ?? 3); turn += 1)
    for (const name of names) {
      const directory = await mkdtemp(join(tmpdir(), 'presage-bench-bystander-'));
      const contender = await (name === 'nginx'
        ? startNginxPair(directory, origin.url)
        : startPresagePair(directory, origin.url, checkouts.get(name) ?? '.'));
      try {
        for await (const [phase, row] of measure(contender, phases, seconds)) {
          say(`${phase.padEnd(13)}${name.padEnd(9)} ${JSON.stringify(row).replaceAll('"', '')}`);
          all.push({ name, phase, row });
        }
      } finally {
        await contender.stop();
        await rm(directory, { recursive: true, force: true });
      }
    }
  origin.server.close().closeAllConnections();
  const rows = [...Map.groupBy(all, ({ phase, name }) => `${phase} ${name}`)].map(([title, runs]) => {
    const fields = Object.keys(runs[0]?.row ?? {});
    const medians = Object.fromEntries(
      fields.map((field) => [field, median(runs.map(({ row }) => row[field] ?? 0))]),
    );
    say(`median of ${title.padEnd(22)} ${JSON.stringify(medians).replaceAll('"', '')}`);
    return { name: runs[0]?.name, phase: runs[0]?.phase, p99: 0, ...medians };
  });
  const tailsOf = (name: string) => rows.filter((row) => row.name === name).map(({ p99 }) => p99);
  const [ours, peer] = [
    Math.max(...tailsOf('presage')),
    flags.nginx === 'off' ? Number.NaN : Math.max(...tailsOf('nginx')),
  ];
  const unit = 'ms for the 99th percentile of a hit, in the worst phase';
  return { name: 'bystander', unit, ours, peer, ratio: ours / peer, runs: tailsOf('presage'), rows };
}

/** Yields a row for each phase. `cpu` and `main` are the processor time of the PoP and of its main thread, in %. */
async function* measure(
  contender: Contender,
  phases: readonly Phase[],
  seconds: Record<'phase' | 'flood', number>,
): AsyncGenerator<[phase: string, row: Row]> {
  const { pid } = contender.process;
  const loads = new Loads(contender);
  const visitor = fork(join(import.meta.dirname, 'visitor.ts'), [contender.url]);
  setPriority(visitor.pid ?? 0, -20);
  // Behind the parent, the clients would send their requests in bursts.
  setPriority(-10);
  const waitsUntil = async (files: Files): Promise<Waits> => {
    visitor.send(files);
    return (await once(visitor, 'message'))[0];
  };
  const used = async () => ({
    all: await runSeconds(pid),
    main: await mainThreadSeconds(pid),
    at: performance.now() / 1_000,
    ...loads.counts,
  });
  const observe = async (files: Files, load: () => Promise<unknown>): Promise<Row> => {
    await waitsUntil(files);
    const before = await used();
    const further = await load();
    const [waits, after] = [await waitsUntil(POPULAR), await used()];
    const perSecond = (field: keyof typeof after) => (after[field] - before[field]) / (after.at - before.at);
    const work = { rate: rounded(perSecond('done')), errors: after.failed - before.failed };
    const cost = { cpu: rounded(100 * perSecond('all')), main: rounded(100 * perSecond('main')) };
    return { ...waits, ...work, ...cost, MiB: await residentMiB(pid), ...(further as object) };
  };
  try {
    await loads.fill(POPULAR);
    await waitsUntil(POPULAR);
    if (phases.includes('disk')) await loads.fill(ON_DISK);
    if (contender.pops) await warmUp(loads);
    let bestRate = 0;
    for (const phase of phases) {
      // nginx has neither purges nor epochs, so it would repeat `quiet`.
      if (!contender.pops && /^(purge|epoch)/.test(phase)) continue;
      await sleep(1_000);
      const row = await observe(phase === 'disk' ? ON_DISK : POPULAR, () =>
        PHASES[phase](loads, seconds.phase),
      );
      if (phase === 'most-misses') bestRate = row.rate ?? 0;
      yield [phase, row];
    }
    if (seconds.flood > 0 && contender.pops)
      yield ['flood', await observe(POPULAR, await loads.prepareFlood(bestRate, seconds.flood))];
  } finally {
    setPriority(0);
    visitor.disconnect();
    await loads.close();
  }
}

/** V8 compiles a path only after thousands of runs. */
async function warmUp(loads: Loads): Promise<void> {
  await loads.most(32, 20, loads.miss);
  await loads.most(2, 6, loads.file);
  await paced(20, 3, loads.page);
  await sleep(2_000);
}
