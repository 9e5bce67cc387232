import { crc32 } from 'node:zlib';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Disk } from '../../../protocol/core/ports/disk.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import type { EntryTable } from './table.ts';

// The counts of the rows, kept across restarts. Without them, a store that took weeks to fill would evict by size alone.
// The file is overwritten in place, in blocks with their own checksums, so a crash loses the counts of one block at most.

const NAME = 'counts';
/** A block has the CRC-32 of its rows, their number, and then tag, mark and count of each. A short one is the last. */
const [HEADER_WORDS, ROW_WORDS, BLOCK_ROWS] = [2, 3, 16_384];
const BLOCK_WORDS = HEADER_WORDS + ROW_WORDS * BLOCK_ROWS;

const endOf = (block: Uint32Array): number => HEADER_WORDS + ROW_WORDS * block[1]!;
const checksumOf = (block: Uint32Array): number => crc32(block.subarray(1, endOf(block)));

/** Throws `STORE_*`. */
export async function saveCounts(disk: Disk, table: EntryTable, now: number): Promise<void> {
  const file = await disk.open(NAME);
  const block = new Uint32Array(BLOCK_WORDS);
  let position = 0;
  try {
    for (const places of table.batches(BLOCK_ROWS)) {
      let at = HEADER_WORDS;
      for (const { tag, mark, row } of places) {
        block[at++] = tag;
        block[at++] = mark;
        block[at++] = table.ageCount(row, now);
      }
      block[1] = places.length;
      block[0] = checksumOf(block);
      await file.write(new Uint8Array(block.buffer, 0, 4 * at), position);
      position += block.byteLength;
    }
  } finally {
    await file.close();
  }
}

/** Throws `STORE_*`. */
export async function restoreCounts(disk: Disk, table: EntryTable, now: number, clock: Clock): Promise<void> {
  const file = await disk.open(NAME);
  const block = new Uint32Array(BLOCK_WORDS);
  try {
    for (
      let position = 0;
      await file.read(new Uint8Array(block.buffer), position);
      position += block.byteLength
    ) {
      if (block[0] !== checksumOf(block)) continue;
      for (let at = HEADER_WORDS; at < Math.min(BLOCK_WORDS, endOf(block)); at += ROW_WORDS)
        table.restoreCount({ tag: block[at]!, mark: block[at + 1]! }, block[at + 2]!, now);
      if (block[1] !== BLOCK_ROWS) return;
      // Reads from the page cache do not let requests in.
      await sleep(clock, 0);
    }
  } finally {
    await file.close();
  }
}
