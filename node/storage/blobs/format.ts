import { createHash } from 'node:crypto';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { BlobHash } from '../../../protocol/core/ids.ts';
import { CHUNK_BYTES, type Manifest } from '../../../protocol/core/ports/blobs.ts';
import { SALT_BYTES, TAG_BYTES } from './cipher.ts';

/**
 * The file of a blob: a header of fixed length, the body, the SHA-256 of each chunk of the body.
 *
 *     0  magic "PRSGBLOB"        8
 *     8  version                 u16, little endian as all numbers here
 *    10  tier                    u8   0; old files may have 1 (memory), which is ignored
 *    11  encoding                u8   0 plain, 1 each chunk encrypted and followed by its tag
 *    12  chunk length            u32
 *    16  size of the body        u64
 *    24  hash of the blob        32
 *    56  group                   u32  reserved: co-requested files that are replicated together
 *    60  manifest                u32  reserved: 0, the chunk table is in this file
 *    64  rules                   u32  reserved
 *    68  salt                    16   of the file's key, if it is encrypted
 *    84  zero                    12
 *    96  checksum                32   SHA-256 of bytes 0 … 95 and the chunk table
 *   128  body, then the chunk table
 */
export const HEADER_BYTES = 128;
const BLOB_VERSION = 2;
const CHECKSUM_AT = 96;
const HASH_BYTES = 32;
/** Offset of the salt in the header. */
export const SALT_AT = 68;
const MAGIC = Buffer.from('PRSGBLOB', 'latin1');

export const chunkCount = (size: number): number => Math.ceil(size / CHUNK_BYTES);

/** The properties of a blob that its file name encodes. */
export interface BlobName {
  readonly hash: BlobHash;
  readonly size: number;
  readonly encrypted: boolean;
}

/** A complete blob. Its reader corrects `encrypted` when it opens the file; see `BlobFile`. */
export interface StoredBlob extends BlobName {
  readonly disk: number;
  encrypted: boolean;
}
type Shape = Pick<BlobName, 'size' | 'encrypted'>;

const overhead = (encrypted: boolean): number => (encrypted ? TAG_BYTES : 0);

/** File offset of chunk `index`. */
export const chunkPosition = (index: number, encrypted: boolean): number =>
  HEADER_BYTES + index * (CHUNK_BYTES + overhead(encrypted));

/** Plaintext length of chunk `index` in a blob of `size` bytes. */
const chunkLength = (size: number, index: number): number =>
  Math.min(CHUNK_BYTES, size - index * CHUNK_BYTES);

/** Length of chunk `index` on disk. */
export const storedLength = ({ size, encrypted }: Shape, index: number): number =>
  chunkLength(size, index) + overhead(encrypted);

/** File offset of the chunk table. */
export const tablePosition = ({ size, encrypted }: Shape): number =>
  HEADER_BYTES + size + overhead(encrypted) * chunkCount(size);

/** Length of the file that holds a blob of `size` bytes. */
export const fileBytes = (shape: Shape): number => tablePosition(shape) + HASH_BYTES * chunkCount(shape.size);

/** The decoded header and chunk table of a file. */
export interface BlobFrame extends Manifest {
  /** Salt of the file's key, if it is encrypted. */
  readonly salt: Buffer | undefined;
}

/** Header and chunk table of a blob. */
export function encodeFrame(manifest: Manifest, salt: Buffer | undefined): { header: Buffer; table: Buffer } {
  const header = Buffer.alloc(HEADER_BYTES);
  MAGIC.copy(header);
  header.writeUInt16LE(BLOB_VERSION, 8);
  header.writeUInt8(salt ? 1 : 0, 11);
  header.writeUInt32LE(CHUNK_BYTES, 12);
  header.writeBigUInt64LE(BigInt(manifest.size), 16);
  header.write(manifest.hash, 24, 'hex');
  salt?.copy(header, SALT_AT);
  const table = Buffer.from(manifest.chunks.join(''), 'hex');
  checksum(header, table).copy(header, CHECKSUM_AT);
  return { header, table };
}

/** Verifies and decodes a header and chunk table. Throws `CONTENT_MISMATCH`. */
export function decodeFrame(header: Buffer, table: Buffer, expected: BlobHash): BlobFrame {
  const damaged = (why: string): never => {
    throw new PresageError('CONTENT_MISMATCH', `blob ${expected}: ${why}`, { hash: expected });
  };
  if (header.length < HEADER_BYTES || !header.subarray(0, 8).equals(MAGIC)) return damaged('no blob header');
  if (header.readUInt16LE(8) !== BLOB_VERSION) return damaged('unknown blob version');
  if (header.readUInt32LE(12) !== CHUNK_BYTES) return damaged('unknown chunk length');
  if (!checksum(header, table).equals(header.subarray(CHECKSUM_AT, HEADER_BYTES)))
    return damaged('wrong header checksum');
  const hash = header.toString('hex', 24, 24 + HASH_BYTES) as BlobHash;
  if (hash !== expected) return damaged('header of another blob');
  const size = Number(header.readBigUInt64LE(16));
  const chunks: BlobHash[] = [];
  for (let at = 0; at < table.length; at += HASH_BYTES)
    chunks.push(table.toString('hex', at, at + HASH_BYTES) as BlobHash);
  if (chunks.length !== chunkCount(size)) return damaged('wrong length of the chunk table');
  const encoding = header.readUInt8(11);
  if (encoding > 1) return damaged('unknown encoding');
  const salt = encoding === 1 ? Buffer.from(header.subarray(SALT_AT, SALT_AT + SALT_BYTES)) : undefined;
  return { hash, size, chunks, salt };
}

function checksum(header: Buffer, table: Buffer): Buffer {
  return createHash('sha256').update(header.subarray(0, CHECKSUM_AT)).update(table).digest();
}
