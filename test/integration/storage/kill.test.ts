import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { collect, manifestOf } from '../../contract/storage/blobs/contract.ts';
import { blobsIn, openListedBlobs } from '../../support/blob-store.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';

let directory: string;
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'presage-kill-'));
});
afterEach(() => rm(directory, { recursive: true, force: true }));

describe('Blob store', () => {
  it('keeps every acknowledged blob intact when it is killed during writes', async () => {
    const promised = new Set<string>();
    const doubtful = new Set<string>();
    for (let round = 1; round <= 4; round++) {
      const program = fileURLToPath(new URL('./writer-process.ts', import.meta.url));
      const child = spawn(process.execPath, [program, directory, String(round)]);
      let output = '';
      child.stdout.on('data', (data) => {
        output += String(data);
      });
      const puts = () => output.match(/^put /gm)?.length ?? 0;
      await expect
        .poll(puts, { interval: 20 })
        .toBeGreaterThanOrEqual(30)
        .finally(() => child.kill('SIGKILL'));
      // Wait for `close`, because at `exit` the last output may still be in the pipe.
      await once(child, 'close');
      for (const line of output.split('\n').slice(0, -1)) {
        const [what, hash = ''] = line.split(' ');
        if (what === 'put') promised.add(hash);
        else {
          promised.delete(hash);
          if (what === 'try') doubtful.add(hash);
        }
      }
      const blobs = await openListedBlobs(
        { directory, budgetBytes: 2 ** 30, memoryBytes: 0, maxObjectBytes: 2 ** 26 },
        { log: silentLog, metrics: new CountingMetrics(), random: seededRandom(99) },
      );
      const listed = new Set<string>();
      for (const { hash } of await blobsIn(directory)) {
        listed.add(hash);
        expect(manifestOf(await collect(blobs.read(hash))).hash).toBe(hash);
      }
      expect([...promised].filter((hash) => !listed.has(hash) && !doubtful.has(hash))).toEqual([]);
      expect(promised.size).toBeGreaterThan(10);
      expect(await readdir(join(directory, 'temp'))).toEqual([]);
      await blobs.close();
    }
  });
});
