import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { appendFile, mkdtemp, readdir, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { longIf } from '../../support/long.ts';
import { SEED } from '../../support/seed.ts';
import { bodyOf, keyOf, openTestStore } from './segment-keys.ts';

const CHANGES_PER_ROUND = 2_000;

const random = seededRandom(SEED);
let directory: string;
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'presage-segments-'));
});
afterEach(() => rm(directory, { recursive: true, force: true }));

/** Runs a writer, kills it, and returns its journal. */
async function killWriter(data: string, version: number): Promise<string[]> {
  const program = fileURLToPath(new URL('./segment-writer.ts', import.meta.url));
  const journal = join(directory, 'journal');
  await rm(journal, { force: true });
  const child = spawn(process.execPath, [program, data, journal, String(version), String(random.uint32())], {
    stdio: 'inherit',
  });
  const lines = async () => (existsSync(journal) ? (await readFile(journal, 'utf8')).split('\n') : []);
  const enough = CHANGES_PER_ROUND * (1 + random.float());
  await expect
    .poll(async () => (await lines()).length >= enough || child.exitCode !== null, { interval: 20 })
    .toBe(true);
  expect(child.kill('SIGKILL'), 'the writer is still running').toBe(true);
  await once(child, 'close');
  return (await lines()).slice(0, -1);
}

describe('SegmentStore', () => {
  for (const kills of [4, 100])
    it(`never returns a replaced or deleted entry after ${kills} kills`, {
      ...longIf(kills > 4),
      timeout: 60_000 + 30_000 * kills,
    }, async () => {
      const data = join(directory, 'data');
      /** Last acknowledged version of each key, negative for a deletion. */
      const acknowledged = new Map<number, number>();
      let version = 1;
      let found = 0;
      for (let round = 0; round < kills; round += 1) {
        const unsure = new Map<number, number>();
        for (const line of await killWriter(data, version)) {
          const [isDone = 0, key = 0, value = 0] = line.split(' ').map(Number);
          version = Math.max(version, Math.abs(value));
          if (isDone) {
            acknowledged.set(key, value);
            unsure.delete(key);
          } else unsure.set(key, value);
        }
        // Simulate a torn write in every second round.
        const newest =
          (await readdir(data))
            .filter((name) => name.endsWith('.log'))
            .sort()
            .at(-1) ?? '';
        if (round % 2 === 0) await appendFile(join(data, newest), randomBytes(333));

        const store = await openTestStore(data);
        await store.loaded;
        for (const [key, value] of acknowledged) {
          const [entry] = await store.get(keyOf(key));
          if (!entry) continue;
          found += 1;
          const stored = Number(Buffer.from(entry.record).toString());
          expect(Buffer.from(entry.body).equals(bodyOf(stored))).toBe(true);
          expect([value, unsure.get(key)]).toContain(stored);
          acknowledged.set(key, stored);
        }
        await store.close();
      }
      expect(found).toBeGreaterThan(100 * kills);
    });
});
