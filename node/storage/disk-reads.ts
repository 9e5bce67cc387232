import { join } from 'node:path';
import { REPLICA_RECORD } from '../../actors/storage/tables.ts';
import { chunkHashOf } from '../../protocol/core/ports/blobs.ts';
import { type EntryLocation, MAX_BODY_BYTES } from '../../protocol/core/ports/entries.ts';
import type { Replica } from '../../protocol/core/replica.ts';
import { decompress } from '../platform/compression.ts';
import { BlobFiles } from './blobs/files.ts';
import { HEADER_BYTES } from './blobs/format.ts';
import { readPart } from './blobs/read-part.ts';
import { COMPRESSED, decodeEntry, ENCRYPTED, IN_BLOB, UNIT } from './segments/format.ts';
import { logName } from './segments/segment.ts';

/** The directories of the segments and of the blobs. */
export interface StorePaths {
  readonly responses: string;
  readonly blobs: string;
}

/**
 * Reads an unencrypted replica with its body, in a thread that does not own the store. Returns `undefined` if it has
 * moved, is not written yet, or is damaged. The owner then finds out which.
 */
export async function readFromDisk(
  paths: StorePaths,
  { segment, unit, units }: EntryLocation,
): Promise<Replica | undefined> {
  try {
    const bytes = await readPart(join(paths.responses, logName(segment)), unit * UNIT, units * UNIT);
    const entry = decodeEntry(bytes);
    if (!entry || entry.encoding & ENCRYPTED) return undefined;
    const replica = REPLICA_RECORD.decodeIntact(entry.record);
    const { content: hash, size } = replica;
    if (!(entry.encoding & IN_BLOB))
      return {
        ...replica,
        body: entry.encoding & COMPRESSED ? decompress(entry.body, MAX_BODY_BYTES) : entry.body,
      };
    const body = await readPart(
      new BlobFiles(paths.blobs).path({ hash, size, encrypted: false }),
      HEADER_BYTES,
      size,
    );
    return chunkHashOf(body) === hash ? { ...replica, body } : undefined;
  } catch {
    return undefined;
  }
}
