import { hash } from 'node:crypto';
import type { BlobHash } from '../ids.ts';

/** Chunk size of stored and transferred content, bytes. The last chunk of a content may be shorter. */
export const CHUNK_BYTES = 1 << 20;
/** Maximum length of what `read` yields at a time, bytes. Clients that read slowly have a deadline for each piece. */
export const PIECE_BYTES = 256 * 1024;
const HASH_BYTES = 32;
const SIZE_BYTES = 8;

/** SHA-256 of a chunk, which is also the name of a content that consists of one chunk. */
export const chunkHashOf = (chunk: Uint8Array): BlobHash => hash('sha256', chunk) as BlobHash;

/**
 * Name of a content by its length and the SHA-256 of its chunks. The name of several chunks is a hash of that list, so
 * a PoP checks the list before the first byte arrives, then each chunk by itself. It is SHA-512/256, because a body
 * that consisted of the same bytes as the list would otherwise have the same name.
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

/**
 * Contents by their names (`blobHashOf`). A content becomes visible only when complete and verified; a writer that is
 * not finished leaves nothing visible, and its verified chunks can be resumed by `resume`.
 */
export interface Blobs {
  has(hash: BlobHash): boolean;
  /** Length in bytes of a stored content. */
  size(hash: BlobHash): number | undefined;
  /** The whole content if it is in memory now; never touches the disk. */
  peek(hash: BlobHash): Uint8Array | undefined;
  /**
   * Bytes `start` … `end` (exclusive), in pieces of at most `PIECE_BYTES`. Of a content that is being fetched, each chunk
   * is read as soon as it has been written. Fails with `CONTENT_MISSING` or `CONTENT_MISMATCH`.
   */
  read(hash: BlobHash, start?: number, end?: number): AsyncIterable<Uint8Array>;
  /** SHA-256 of each chunk, in order. */
  chunkHashes(hash: BlobHash): Promise<readonly BlobHash[]>;
  /** Stores a content that is at hand whole. Fails with `STORE_FULL`. */
  put(bytes: Uint8Array, options?: StoreOptions): Promise<BlobHash>;
  /** Streams an unknown content in; the hash is known at `finish`. */
  create(options?: StoreOptions): Promise<BlobWriter>;
  /** Begins or resumes a known content, whose chunks a transfer writes in any order; survives a restart. */
  resume(manifest: Manifest, options?: StoreOptions): Promise<BlobAssembler>;
  /** Encrypts a stored content on disk, unless it is. */
  encrypt(hash: BlobHash): Promise<void>;
  delete(hash: BlobHash): Promise<void>;
  /** Moves to or from the memory tier. */
  setTier(hash: BlobHash, tier: Tier): Promise<void>;
  usage(): { readonly contents: number; readonly diskBytes: number; readonly memoryBytes: number };
  list(): Iterable<{ readonly hash: BlobHash; readonly size: number; readonly tier: Tier }>;
  close(): Promise<void>;
}

export type Tier = 'memory' | 'disk';

/** How a content is kept: `encrypted` ones stand on disk encrypted. Once encrypted, always encrypted. */
export interface StoreOptions {
  readonly encrypted: boolean;
}

export interface BlobWriter {
  write(bytes: Uint8Array): Promise<void>;
  /** Makes the content durable and visible. */
  finish(): Promise<{ hash: BlobHash; size: number; chunks: readonly BlobHash[] }>;
  abort(): Promise<void>;
}

/** What a content is made of: its length and the SHA-256 of each of its chunks of `CHUNK_BYTES`. */
export interface Manifest {
  readonly hash: BlobHash;
  readonly size: number;
  readonly chunks: readonly BlobHash[];
}

/** One chunk to fetch, and where it belongs. Plain data, since another thread fetches it. */
export interface ChunkRequest {
  readonly content: BlobHash;
  /** Length of the whole content, bytes. */
  readonly size: number;
  readonly index: number;
  /** SHA-256 of the chunk. */
  readonly hash: BlobHash;
  /** Whether the content is encrypted on disk. */
  readonly encrypted: boolean;
  /** Number of the assembler: a later one may have another file of the same name. */
  readonly assembler: number;
}

/** A content that a transfer fetches. The transfer verifies and writes the chunks, and reports each one here. */
export interface BlobAssembler {
  /** Chunks that are still missing. */
  missing(): readonly number[];
  /** What a transfer needs to know to fetch a chunk. */
  request(index: number): ChunkRequest;
  /** Reports that a chunk has been verified and written. */
  written(index: number): void;
  /** Makes the content durable and visible. Fails with `CONTENT_MISSING` while chunks are missing. */
  finish(): Promise<void>;
  /** Gives up; chunks that were written are kept for a later `resume`, within the store's bounds. */
  abort(): Promise<void>;
}
