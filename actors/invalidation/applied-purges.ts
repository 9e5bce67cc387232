import { crc32 } from 'node:zlib';
import type { Disk } from '../../protocol/core/ports/disk.ts';
import { PROGRESS, type Progress } from '../../protocol/purge/invalidation/batch.ts';

/** Two copies, so that a torn write leaves one. They lie beside the responses, and so are copied and restored with them. */
const FILES = ['purged.1', 'purged.2'];
/** `CRC-32 (4) | length (4)` */
const HEADER_BYTES = 8;

/** Returns the batches of purges that have been applied to the responses on a disk, or undefined if it has no responses. */
export async function readAppliedPurges(disk: Disk): Promise<Progress | undefined> {
  const files = await disk.files();
  if (![...files].some(([name, length]) => length > 0 && !FILES.includes(name))) return undefined;
  for (const name of FILES) {
    const length = Math.min(files.get(name) ?? 0, HEADER_BYTES + PROGRESS.maxBytes);
    const progress = length > HEADER_BYTES && (await readCopy(disk, name, length).catch(() => undefined));
    if (progress) return progress;
  }
  return new Map();
}

async function readCopy(disk: Disk, name: string, length: number): Promise<Progress | undefined> {
  const record = Buffer.alloc(length);
  const file = await disk.open(name);
  await file.read(record, 0).finally(() => file.close());
  const body = record.subarray(HEADER_BYTES, HEADER_BYTES + record.readUInt32BE(4));
  return crc32(body) === record.readUInt32BE(0) ? PROGRESS.decode(body) : undefined;
}

/** Resolves after fsync. Throws `STORE_*`. */
export async function writeAppliedPurges(disk: Disk, progress: Progress): Promise<void> {
  const body = PROGRESS.encode(progress);
  const record = Buffer.concat([Buffer.alloc(HEADER_BYTES), body]);
  record.writeUInt32BE(crc32(body), 0);
  record.writeUInt32BE(body.length, 4);
  for (const name of FILES) {
    const file = await disk.open(name);
    try {
      await file.write(record, 0);
      await file.sync();
    } finally {
      await file.close();
    }
  }
}
