import { existsSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';
import { expect, it } from 'vitest';
import { standaloneNetwork } from '../../../node/cluster/standalone.ts';
import { migrateIndexes } from '../../../node/daemon/migrations/indexes.ts';
import { systemClock as clock, demandClock } from '../../../node/platform/clock.ts';
import { INDEX_ROW } from '../../../node/storage/segments/index-file.ts';
import { silentLog } from '../../support/step-clock.ts';
import { resource } from '../../unit/purge/invalidation/pops.ts';
import { recorder } from '../p2p/network/cluster.ts';
import { openPop, withDirectory } from '../purge/invalidation/pop.ts';

const [small, large, deleted] = [resource('a.example/1'), resource('a.example/2'), resource('a.example/3')];
const world = {
  clock,
  demand: demandClock(clock, { offsetMs: 0, speed: 1 }),
  log: silentLog,
  metrics: recorder(),
};

/** Returns an index of one block as releases up to 0.4.0 wrote it. */
function oldIndexOf(index: Buffer): Uint32Array {
  const words = new Uint32Array(Uint8Array.from(index).buffer);
  const rows = words.subarray(3).filter((_, at) => at % INDEX_ROW.words < 3);
  return Uint32Array.of(...words.subarray(0, 2), crc32(rows), ...rows);
}

it.runIf(process.platform === 'linux').each(['nothing', 'a crash', 'a damaged index', 'a full disk'])(
  'A store with old indexes opens whole after %s',
  (event) =>
    withDirectory(async (directory) => {
      const open = () =>
        openPop(0, { directory, network: standaloneNetwork, alone: true, metrics: recorder() });
      const [rows, old] = [
        join(directory, 'responses/0000000001.rows'),
        join(directory, 'responses/0000000001.index'),
      ];
      const before = await open();
      await before.fetchedSmall(small, 'small');
      for (const file of [large, deleted]) await before.fetched(file, file.key);
      await before.replicas.drop(deleted.key16, '');
      await before.close();
      const index = readFileSync(rows);
      writeFileSync(old, oldIndexOf(index).subarray(0, event === 'a damaged index' ? 5 : undefined));
      rmSync(rows);
      if (event === 'a crash') writeFileSync(rows, index.subarray(0, 30));
      if (event === 'a full disk') symlinkSync('/dev/full', rows);

      await migrateIndexes(directory, world);
      expect(existsSync(old)).toBe(event === 'a full disk');
      if (event === 'nothing' || event === 'a crash') expect(readFileSync(rows)).toEqual(index);
      const after = await open();
      await after.replicas.deleteUnused(Number.POSITIVE_INFINITY);
      const found = await Promise.all([small, large, deleted].map(({ key16 }) => after.replicas.load(key16)));
      await after.close();
      expect([found.map(({ length }) => length), after.blobs.usage().contents]).toEqual([[1, 1, 0], 1]);
    }),
);
