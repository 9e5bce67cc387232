import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { ReplayOutcome } from '../../../node/cli/simulation/comparison.ts';
import { PRESAGE } from '../../e2e/daemon.ts';
import { clientAddress, HOST } from './loads/load.ts';
import { LAST_MILE_MS } from './loads/pages.ts';
import type { Plan, Sample } from './plan.ts';
import { BYTES_PER_MS, THINK_MS } from './worlds.ts';

/** Time by which a hit of Presage took longer than one of nginx, with five PoPs on two cores: 2 to 9 ms, mostly 4. */
const WORK_MS = 4;

/** Writes an access log in which the top-level domain of a client is its PoP. */
function accessLog({ load, world }: Plan, samples: readonly Sample[], beganAt: number): string {
  const rows = samples.map(({ at, pop, client, path, referrer }) => [
    `${clientAddress(pop, client)}.${world.pops[pop]}`,
    Math.round(beganAt + at),
    path,
    200,
    load.files.get(path)?.size,
    referrer && `http://${HOST}${referrer}`,
  ]);
  const titles = ['host', 'time', 'url', 'response', 'bytes', 'referer'];
  return [titles, ...rows].map((row) => `${row.join('\t')}\n`).join('');
}

const layoutOf = ({ world }: Plan) => ({
  pops: world.pops,
  distances: world.between,
  clientMs: LAST_MILE_MS,
  originMs: world.origin.map((roundTripMs) => roundTripMs + THINK_MS),
  thinkMs: THINK_MS,
  workMs: WORK_MS,
  megabits: (8 * BYTES_PER_MS) / 1000,
  countries: world.pops.map((name) => [name]),
});

/**
 * Runs `presage simulate` as an operator would: with the access log of nginx, the distances and the settings. Returns
 * the mean time of Presage divided by that of the better ordinary cache, both without the last mile.
 */
export async function predictedRatio(
  plan: Plan,
  samples: readonly Sample[],
  beganAt: number,
): Promise<number> {
  const directory = plan.out ?? mkdtempSync(join(tmpdir(), 'presage-race-'));
  const [file] = plan.load.files.values();
  const flags = {
    log: join(directory, 'access.tsv'),
    pops: join(directory, 'pops.json'),
    'region-by': 'tld',
    storage: `${plan.budget}B`,
    epoch: `${plan.epochS}s`,
    'warm-up': `${Math.max(0, Math.floor(plan.warmUpMs - (samples[0]?.at ?? 0)))}ms`,
    lifetime: file?.lifetimeS && `${file.lifetimeS}s`,
    shield: /shield *= *"(\w+)"/.exec(plan.site)?.[1],
  };
  const words = Object.entries(flags).flatMap(([flag, value]) => (value ? [`--${flag}=${value}`] : []));
  try {
    writeFileSync(flags.log, accessLog(plan, samples, beganAt));
    writeFileSync(flags.pops, JSON.stringify(layoutOf(plan)));
    const { stdout } = await promisify(execFile)(process.execPath, [PRESAGE, 'simulate', '--json', ...words]);
    const { policies } = JSON.parse(stdout) as { policies: ReplayOutcome[] };
    const msOf = (name: string) =>
      policies.find(({ policy }) => policy === name)!.latencyMs.mean - LAST_MILE_MS;
    return msOf('presage') / Math.min(msOf('reactive-lru'), msOf('shielded-lru'));
  } finally {
    if (plan.out === undefined) rmSync(directory, { recursive: true, force: true });
  }
}
