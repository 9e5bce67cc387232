import { ChunkFile } from '../../node/storage/blobs/chunk-file.ts';
import type { ChunkRequest } from '../../protocol/core/ports/blobs.ts';

/** Writes a chunk into the blob store of a directory as the transfer thread does. */
export async function writeChunk(
  directory: string,
  encryptionKey: Uint8Array,
  chunk: ChunkRequest,
  bytes: Uint8Array,
): Promise<void> {
  const file = await ChunkFile.openPartial({ directories: [directory], encryptionKey }, chunk);
  try {
    await file.write(chunk, bytes);
  } finally {
    await file.close();
  }
}
