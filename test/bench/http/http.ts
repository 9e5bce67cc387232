import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { BenchOptions, BenchResult } from '../bench.ts';
import { LARGE, measureLarge, NGINX_PROGRAMS } from '../large/large.ts';
import { measureTypical, TYPICAL } from '../typical/typical.ts';
import { measureRepeated } from './repeated.ts';

export const USAGE = `npm run bench -- http [CASE…] [--json]
CASE is one of ${TYPICAL.join(', ')},
${LARGE.join(', ')}; by default all.
shares repeats the selected small cases with two threads.
The case repeated sends one request again and again instead, also to Varnish.`;

export const FLAGS = {
  rounds: 'rounds of each case (5)',
  preset: 'preset of the daemon (static)',
  sizes: 'sizes of the large files, KB (256,2048,65536)',
  nginx: 'programs for the large files, of which the fastest counts (nginx, and that in .ci/programs/nginx)',
};

/** Compares the HTTP edge with nginx. Needs Linux, nginx and 6 GB of temporary disk space. */
export async function run({ cases, flags }: BenchOptions): Promise<BenchResult> {
  const directory = await mkdtemp(join(tmpdir(), 'presage-bench-http-'));
  try {
    if (cases.includes('repeated')) return await measureRepeated(directory);
    const all = [...TYPICAL, ...LARGE];
    const unknown = cases.find((name) => !all.includes(name));
    if (unknown) throw new Error(`no case is named ${unknown}\n${USAGE}`);
    const options = { names: cases.length > 0 ? cases : all, rounds: Number(flags.rounds ?? 5), directory };
    const { compared = [], shares = [] } = options.names.some((name) => TYPICAL.includes(name))
      ? await measureTypical({ ...options, preset: flags.preset ?? 'static' })
      : {};
    const large = await measureLarge({
      ...options,
      sizesKb: (flags.sizes ?? '256,2048,65536').split(',').map(Number),
      nginx: flags.nginx?.split(',') ?? NGINX_PROGRAMS,
    });
    const [first] = [
      ...compared.map(({ name, micros, nginxMicros, ratio, runs }) => ({
        unit: `requests per second of processor time (${name})`,
        ours: Math.round(1e6 / micros),
        peer: Math.round(1e6 / nginxMicros),
        ratio,
        runs,
      })),
      ...large.map(({ name, gbit, nginxGbit, ratio, runs }) => ({
        unit: `Gbit per second of processor time (${name})`,
        ours: gbit,
        peer: nginxGbit,
        ratio,
        runs,
      })),
    ];
    if (!first) throw new Error(`shares needs another case\n${USAGE}`);
    return { name: 'http', ...first, rows: { compared, shares, large } };
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}
