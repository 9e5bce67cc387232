import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { table } from '../../../node/platform/terminal.ts';
import type { BenchOptions, BenchResult } from '../bench.ts';
import { runIsolated } from '../race/isolation.ts';
import { CASES, type Row } from './cases.ts';
import { roundTrips } from './map.ts';

/** Plays a case in namespaces of its own. Needs root on Linux. */
export async function playCase(name: keyof typeof CASES): Promise<Row[]> {
  const directory = mkdtempSync(join(tmpdir(), 'presage-'));
  return runIsolated<object, Row[]>(join(import.meta.dirname, 'track.ts'), { name, directory }).finally(() =>
    rmSync(directory, { recursive: true, force: true }),
  );
}

const NAMES = ['map', ...Object.keys(CASES)];
export const USAGE = `npm run bench -- steering [${NAMES.join('|')}…] [--json]`;

/** `ours` and `peer` are the seconds until Presage and gdnsd avoid a failed PoP, summed over the faults of `health`. */
export async function run({ json, cases }: BenchOptions): Promise<BenchResult> {
  const rows: Row[] = [];
  for (const name of cases.length > 0 ? cases : NAMES) {
    if (!NAMES.includes(name)) throw new Error(`no case is called ${name}; usage: ${USAGE}`);
    const found = await (name === 'map' ? roundTrips() : playCase(name as keyof typeof CASES));
    rows.push(...found.map((row) => ({ case: name, ...row })));
    if (!json)
      process.stdout.write(`${name}\n${table(Object.keys(found[0] ?? {}), found.map(Object.values))}\n\n`);
  }
  const sum = (field: string) => rows.reduce((all, row) => all + Number(row[field] ?? 0), 0);
  const [ours, peer] = [sum('lookups'), sum('gdnsdLookups')];
  const ratio = ours / Math.max(1, peer);
  return { name: 'steering', unit: 's', ours, peer, ratio, runs: [ratio], rows };
}
