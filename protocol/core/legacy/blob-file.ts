/**
 * A blob file of version 1 is laid out like one of version 2, but its chunks have 256 KiB, and it is named by the
 * SHA-256 of its whole body. That name verifies the body, so neither the chunk table nor the checksum is needed.
 */
const CHUNK_BYTES = 256 * 1024;
const HEADER_BYTES = 128;
const TAG_BYTES = 16;

export interface FileRange {
  readonly position: number;
  readonly length: number;
}

/** Where an encrypted file of version 1 has the salt of its key. */
export const SALT_OF_BLOB_1: FileRange = { position: 68, length: 16 };

/** Returns where a file of version 1 has each chunk of its body, with the tag if it is encrypted. */
export function chunksOfBlob1(size: number, encrypted: boolean): FileRange[] {
  const tag = encrypted ? TAG_BYTES : 0;
  return Array.from({ length: Math.ceil(size / CHUNK_BYTES) }, (_, index) => ({
    position: HEADER_BYTES + index * (CHUNK_BYTES + tag),
    length: Math.min(CHUNK_BYTES, size - index * CHUNK_BYTES) + tag,
  }));
}
