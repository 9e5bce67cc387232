import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { runIsolated } from '../../bench/race/isolation.ts';
import type { CASES, Row } from './cases.ts';

/** Plays a case in namespaces of its own. Needs root on Linux. */
export async function playCase(name: keyof typeof CASES): Promise<Row[]> {
  const directory = mkdtempSync(join(tmpdir(), 'presage-'));
  return runIsolated<object, Row[]>(join(import.meta.dirname, 'track.ts'), { name, directory }).finally(() =>
    rmSync(directory, { recursive: true, force: true }),
  );
}
