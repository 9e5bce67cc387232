import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { BenchOptions, BenchResult } from './bench.ts';
import { measureRepeated } from './http-repeated.ts';
import { measureTypical, TYPICAL } from './typical/typical.ts';

export const USAGE = `npm run bench -- http [CASE…] [--json]
CASE is one of ${TYPICAL.join(', ')}; by default all. shares repeats the selected cases with two threads.
The case repeated sends one request again and again instead, also to Varnish.`;

export const FLAGS = {
  rounds: 'rounds of each case (5)',
  preset: 'preset of the daemon (static)',
};

/** Compares the HTTP edge with nginx. Needs Linux, nginx and 4 GB of temporary disk space. */
export async function run({ cases, flags }: BenchOptions): Promise<BenchResult> {
  const directory = await mkdtemp(join(tmpdir(), 'presage-bench-http-'));
  try {
    if (cases.includes('repeated')) return await measureRepeated(directory);
    const unknown = cases.find((name) => !TYPICAL.includes(name));
    if (unknown) throw new Error(`no case is named ${unknown}\n${USAGE}`);
    const { compared, shares } = await measureTypical({
      names: cases.length > 0 ? cases : TYPICAL,
      rounds: Number(flags.rounds ?? 5),
      preset: flags.preset ?? 'static',
      directory,
    });
    const [first] = compared;
    if (!first) throw new Error(`shares needs another case\n${USAGE}`);
    return {
      name: 'http',
      unit: `requests per second of processor time (${first.name})`,
      ours: Math.round(1e6 / first.micros),
      peer: Math.round(1e6 / first.nginxMicros),
      ratio: first.ratio,
      runs: first.runs,
      rows: { compared, shares },
    };
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}
