import { join } from 'node:path';
import { table } from '../../../node/platform/terminal.ts';
import type { BenchOptions, BenchResult } from '../bench.ts';
import { canRace, runIsolated } from '../race/isolation.ts';
import { WORLDS } from '../race/worlds.ts';
import { sum } from '../statistics.ts';
import { type Errand, type Row, SCENARIOS, type ScenarioName } from './errand.ts';

export const USAGE = `npm run bench -- indexes [SCENARIO…] [--world NAME]
Publishes with real software behind five PoPs across real distances, and measures the first clients with and without
watched indexes. Needs root on Linux, and the programs of the system tests.
SCENARIO is one of ${SCENARIOS.join(', ')}. Default: all, in about four minutes.`;

export const FLAGS = { world: `${Object.keys(WORLDS).join(' or ')}, as in the race. Default: global.` };

function oneOf<T extends string>(names: readonly T[], name: string): T {
  const known = names.find((one) => one === name);
  if (known === undefined) throw new Error(`${name}: expected one of ${names.join(', ')}`);
  return known;
}

export async function run({ cases, flags, json }: BenchOptions): Promise<BenchResult> {
  if (!canRace()) throw new Error('this benchmark needs root, /dev/net/tun, ip, unshare and nginx');
  const world = WORLDS[oneOf(Object.keys(WORLDS) as (keyof typeof WORLDS)[], flags.world ?? 'global')];
  const scenarios: readonly ScenarioName[] =
    cases.length > 0 ? cases.map((name) => oneOf(SCENARIOS, name)) : SCENARIOS;
  const rows = await runIsolated<Errand, Row[]>(join(import.meta.dirname, 'track.ts'), { world, scenarios });
  const cells = rows.map(({ scenario, way, pop, hits, requests, ms }) => [
    scenario,
    way,
    pop,
    way === 'directly' ? null : `${hits} of ${requests}`,
    ms,
  ]);
  if (!json) process.stdout.write(`${table(['scenario', 'way', 'client at', 'hits', 'ms'], cells)}\n`);
  /** The first client of each scenario. */
  const firstMs = (wanted: Row['way']) =>
    scenarios.map((name) => rows.find(({ scenario, way }) => scenario === name && way === wanted)?.ms ?? 0);
  const [ours, peer] = [firstMs('with'), firstMs('without')].map(sum);
  return {
    name: 'first clients, with and without indexes',
    unit: 'ms',
    ours: ours!,
    peer: peer!,
    ratio: ours! / peer!,
    runs: firstMs('with'),
    rows,
  };
}
