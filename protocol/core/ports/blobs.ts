import { hash } from 'node:crypto';
import type { BlobTable } from '../blob-table.ts';
import type { BlobHash } from '../ids.ts';
import type { Extent, Piece } from './extents.ts';

export { PIECE_BYTES } from './extents.ts';

/** Chunk size of stored and transferred content, bytes. The last chunk of a blob may be shorter. */
export const CHUNK_BYTES = 1 << 20;
const HASH_BYTES = 32;
const SIZE_BYTES = 8;

/** Returns the SHA-256 of a chunk, which is also the hash of a blob with only this chunk. */
export const chunkHashOf = (chunk: Uint8Array): BlobHash => hash('sha256', chunk) as BlobHash;

/**
 * Returns the hash of a blob. For several chunks, it covers the size and the chunk hashes, so a PoP can verify that
 * list first and then each chunk separately. It uses SHA-512/256, because with SHA-256 a body with the same bytes as
 * the list would have the same hash.
 */
export function blobHashOf(size: number, chunks: readonly BlobHash[]): BlobHash {
  const [only] = chunks;
  if (only === undefined) return chunkHashOf(new Uint8Array());
  if (chunks.length === 1) return only;
  const list = Buffer.alloc(SIZE_BYTES + chunks.length * HASH_BYTES);
  list.writeBigUInt64BE(BigInt(size));
  for (const [index, chunk] of chunks.entries()) list.write(chunk, SIZE_BYTES + index * HASH_BYTES, 'hex');
  return hash('sha512-256', list) as BlobHash;
}

/** Stores blobs by their hash (`blobHashOf`). A blob is listed only once it is complete and verified. */
export interface Blobs {
  /** The known blobs. After a start, the entries that refer to them fill it. */
  readonly table: BlobTable;
  has(hash: BlobHash): boolean;
  /** Length in bytes of a stored blob. */
  size(hash: BlobHash): number | undefined;
  /** The whole blob if it is in memory now; never touches the disk. */
  peek(hash: BlobHash): Uint8Array | undefined;
  /**
   * Reads from `start` to `end` (exclusive), in pieces of at most `PIECE_BYTES`. If the blob is still being fetched,
   * waits for each chunk. Throws `CONTENT_MISSING` or `CONTENT_MISMATCH`.
   */
  read(hash: BlobHash, start?: number, end?: number): AsyncIterable<Uint8Array>;
  /** Like `read`, for a connection. Chunks that were verified in the page cache come as extents, without being hashed again. */
  pieces(hash: BlobHash, start?: number, end?: number): AsyncIterable<Piece>;
  /** Returns such a part as one extent, if all its chunks are verified. The caller must hold its file at once. */
  extent?(hash: BlobHash, start?: number, end?: number): Extent | undefined;
  /** SHA-256 of each chunk, in order. */
  chunkHashes(hash: BlobHash): Promise<readonly BlobHash[]>;
  /** Stores a blob from one buffer. Throws `STORE_FULL`. */
  put(bytes: Uint8Array, options?: StoreOptions): Promise<BlobHash>;
  /** Starts to write a blob whose hash is not yet known. */
  create(options?: StoreOptions, follower?: Follower): BlobWriter;
  /** Starts or resumes a blob whose chunks a transfer writes in any order. Written chunks survive a restart. */
  resume(manifest: Manifest, options?: StoreOptions): Promise<BlobAssembler>;
  /** Encrypts a stored blob on disk. Does nothing if it is already encrypted. */
  encrypt(hash: BlobHash): Promise<void>;
  /** Does nothing if a write of the same blob is just finishing. */
  delete(hash: BlobHash): Promise<void>;
  usage(): { readonly contents: number; readonly diskBytes: number; readonly memoryBytes: number };
  /** Lists the disks in small steps. Each adds the blobs that the table lacks, as after a crash, and yields them. */
  strays(): AsyncIterable<readonly BlobHash[]>;
  close(): Promise<void>;
}

export interface StoreOptions {
  /** Whether to encrypt the blob on disk. A blob that is already encrypted stays encrypted. */
  readonly encrypted: boolean;
  /** The length, if it is known. No more bytes may be written. */
  readonly size?: number | undefined;
  /** Whether the length is unknown, so that the blob may turn out not to fit. */
  readonly isUnsized?: boolean;
  /** The length of a blob that should rather be refused than evict much, if other large ones are arriving. */
  readonly optionalBytes?: number | undefined;
}

export interface BlobWriter {
  /** Whether the follower is called. It cannot read an encrypted file. */
  readonly isFollowed: boolean;
  /**
   * Takes bytes, which must not change until they are written. Returns a promise if the caller must wait for the disk, or
   * if this or an earlier write has failed with `STORE_*` or `CONTENT_TOO_LARGE`.
   */
  write(bytes: Uint8Array): Promise<void> | undefined;
  /** Makes the blob visible. It then survives a crash of the process. After one of the machine, it may fail its hashes. */
  finish(): Promise<Manifest>;
  abort(): Promise<void>;
}

/** Reads a blob while it is being written. */
export interface Follower {
  /** Receives all bytes so far after each write. It must hold the file to use them later. */
  written(extent: Extent): void;
}

/** The size of a blob and the SHA-256 of each of its chunks. */
export interface Manifest {
  readonly hash: BlobHash;
  readonly size: number;
  readonly chunks: readonly BlobHash[];
}

/** One chunk to fetch, and where it belongs. Plain data, since another thread fetches it. */
export interface ChunkRequest {
  readonly content: BlobHash;
  /** Length of the whole blob, bytes. */
  readonly size: number;
  readonly index: number;
  /** SHA-256 of the chunk. */
  readonly hash: BlobHash;
  /** Whether the blob is encrypted on disk. */
  readonly encrypted: boolean;
  /** Number of the disk that has the partial blob. */
  readonly disk: number;
  /** Id of the assembler. A later assembler may use a different file with the same name. */
  readonly assembler: number;
}

/** A blob that a transfer fetches. The transfer verifies and writes the chunks, and reports each one here. */
export interface BlobAssembler {
  /** Chunks that are still missing. */
  missing(): readonly number[];
  /** Missing chunks for which readers wait. */
  awaited?(): readonly number[];
  request(index: number): ChunkRequest;
  /** Reports that a chunk has been verified and written. */
  written(index: number): void;
  /** Makes the blob visible, as a writer does. Throws `CONTENT_MISSING` while chunks are missing. */
  finish(): Promise<void>;
  /** Stops assembling. Written chunks are kept for a later `resume`, as long as there is space. */
  abort(): Promise<void>;
}
