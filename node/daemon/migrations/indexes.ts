import { join } from 'node:path';
import { blobOfRecord } from '../../../actors/services/storage/tables.ts';
import { coded } from '../../../protocol/core/errors.ts';
import {
  INDEX_1_ROW_WORDS,
  INDEX_1_SUFFIX,
  type IndexRow1,
  readIndexRow1,
} from '../../../protocol/core/legacy/segment-index.ts';
import type { Disk } from '../../../protocol/core/ports/disk.ts';
import { openDirectory } from '../../storage/disk.ts';
import { decodeEntry } from '../../storage/segments/format.ts';
import { IndexRows, readIndex } from '../../storage/segments/index-file.ts';
import { indexName, logName, printIn, Segment } from '../../storage/segments/segment.ts';
import { type MigrationWorld, progress } from './migration.ts';

/**
 * Converts the indexes of the segments that releases up to 0.4.0 have written. It reads the records of large responses,
 * and changes neither a segment nor a blob. A segment without a sound index is read as a whole when the store loads, so
 * no crash or failure here can lose a response, and the earlier release can still open the store.
 */
export async function migrateIndexes(dataDir: string, world: MigrationWorld): Promise<void> {
  const disk = await openDirectory(join(dataDir, 'responses'));
  const files = await disk.files();
  const names = [...files.keys()].filter((name) => name.endsWith(INDEX_1_SUFFIX));
  const report = progress(world, 'the indexes of the store', names.length);
  for (const name of names) {
    try {
      const number = Number.parseInt(name, 10);
      const old = files.has(logName(number)) && (await readOld(disk, name));
      if (old) await convert(disk, await Segment.open(number, { disk, blobOf: blobOfRecord }, files), old);
      await disk.remove(name);
    } catch (error) {
      const { code, message: reason } = coded(error, 'STORE_IO');
      world.log.warn('an index is migrated at the next start; until then, the store loads more slowly', {
        code,
        reason,
      });
      if (code === 'STORE_FULL') return;
    }
    report(1);
  }
}

/** Returns undefined if the file is damaged. */
async function readOld(disk: Disk, name: string): Promise<IndexRow1[] | undefined> {
  const file = await disk.open(name);
  try {
    const rows: IndexRow1[] = [];
    const blocks = readIndex(file, { words: INDEX_1_ROW_WORDS, read: readIndexRow1 }, false);
    for (;;) {
      const { done, value } = await blocks.next();
      if (done) return value ? rows : undefined;
      rows.push(...value);
    }
  } finally {
    await file.close();
  }
}

async function convert(disk: Disk, segment: Segment, old: readonly IndexRow1[]): Promise<void> {
  const blobs = new Map<number, ReturnType<typeof printIn>>();
  try {
    for await (const batch of segment.entriesOf(old.filter(({ hasBlob }) => hasBlob)))
      for (const { row, bytes } of batch) blobs.set(row.unit, printIn(decodeEntry(bytes), blobOfRecord));
  } finally {
    await segment.close();
  }
  const rows = new IndexRows();
  for (const { tag, mark, unit, units } of old) rows.push({ tag, mark, unit, units, blob: blobs.get(unit) });
  const file = await disk.open(indexName(segment.number));
  try {
    await rows.write(file);
    await file.sync();
  } finally {
    await file.close();
  }
}
