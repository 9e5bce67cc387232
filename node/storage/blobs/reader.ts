import { LRUCache } from 'lru-cache';
import type { BlobTable } from '../../../protocol/core/blob-table.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { BlobHash } from '../../../protocol/core/ids.ts';
import { CHUNK_BYTES, chunkHashOf, PIECE_BYTES } from '../../../protocol/core/ports/blobs.ts';
import type { Extent, Piece } from '../../../protocol/core/ports/extents.ts';
import { type OpenFile, stampOf } from '../../platform/open-file.ts';
import { isCached } from '../../platform/page-cache.ts';
import { ChunkCipher } from './cipher.ts';
import { type BlobFiles, diskError, frameOf, isMissing } from './files.ts';
import {
  type BlobFrame,
  chunkCount,
  chunkPosition,
  fileBytes,
  HEADER_BYTES,
  type StoredBlob,
  storedLength,
  tablePosition,
} from './format.ts';
import type { MemoryTier } from './memory-tier.ts';
import { readAt } from './read-part.ts';
import { VerifiedFiles } from './verified-files.ts';

/** Maximum number of chunk hashes cached for all blobs, 64 hex digits each. */
const MANIFEST_CHUNKS_MAX = 65_536;
/** Maximum number of recently used blobs, of which the reader knows what it has verified. */
const NAMES_MAX = 32_768;
/** Chunks that are kept while they are read in parts: in all HTTP threads, at least in each, and for how long, ms. */
const PARTLY_READ = { chunks: 32, least: 8, idleMs: 10_000 };
/** Maximum length of an extent, bytes. Asking the kernel about the pages of a longer one would delay other clients. */
const EXTENT_BYTES_MAX = 8 * CHUNK_BYTES;

export interface ReaderHost {
  readonly table: BlobTable;
  /** By disk. */
  readonly files: readonly BlobFiles[];
  /** Number of threads with such a reader, if this is not the main one. */
  readonly threads?: number;
  readonly memory: MemoryTier;
  readonly encryptionKey: Uint8Array;
  /** Called if the present file of a blob is damaged, missing or unreadable. */
  failed(name: StoredBlob, error: PresageError): Promise<void>;
}

/**
 * Reads complete blobs. A chunk is verified when it comes from the disk, and is then sent from the page cache as an extent.
 * The memory tier holds popular blobs of one piece, those for which extents are impossible, and those whose bytes are needed.
 */
export class BlobReader {
  readonly #host: ReaderHost;
  readonly #files: VerifiedFiles;
  readonly #names = new LRUCache<BlobHash, StoredBlob>({
    maxSize: NAMES_MAX,
    sizeCalculation: () => 1,
    dispose: (name) => this.#files.forget(name),
  });
  readonly #frames = new LRUCache<BlobHash, BlobFrame>({
    maxSize: MANIFEST_CHUNKS_MAX,
    sizeCalculation: (frame) => frame.chunks.length + 1,
  });
  /** Verified chunks that cannot be sent as extents. Each small range would otherwise read and hash a whole one. */
  readonly #partlyRead: LRUCache<string, Buffer>;
  /** A blob above `PIECE_BYTES` is cached in memory on its second complete read. */
  readonly #readOnce = new WeakSet<StoredBlob>();

  constructor(host: ReaderHost) {
    this.#host = host;
    this.#partlyRead = new LRUCache({
      maxSize:
        CHUNK_BYTES * Math.max(PARTLY_READ.least, Math.floor(PARTLY_READ.chunks / (host.threads ?? 1))),
      sizeCalculation: ({ length }) => length,
      ttl: PARTLY_READ.idleMs,
      ttlAutopurge: true,
      updateAgeOnGet: true,
    });
    this.#files = new VerifiedFiles(
      host.files,
      host.table.memory.diskReads,
      host.threads ?? 1,
      async (file, name, position, length) => {
        const start = (position - HEADER_BYTES) % CHUNK_BYTES;
        const chunk = await this.#chunk(file, name, Math.floor((position - HEADER_BYTES) / CHUNK_BYTES));
        return chunk.subarray(start, start + length);
      },
    );
  }

  /** Returns the object that stands for the file of a blob in the other methods, if it is stored. */
  nameOf(hash: BlobHash): StoredBlob | undefined {
    const file = this.#host.table.get(hash);
    const known = this.#names.get(hash);
    if (known?.disk === file?.disk) return known;
    const name = file && { hash, ...file };
    this.forget(hash);
    if (name) this.#names.set(hash, name);
    return name;
  }

  /** Takes over a file that has just got its name, and trusts it unless it was changed after `mtimeMs`. Never rejects. */
  async written(name: StoredBlob, frame: BlobFrame, mtimeMs: number): Promise<void> {
    // Most short files are never read again, and hashing the others costs less than keeping all of them open.
    if (name.size <= PIECE_BYTES) return;
    this.#frames.set(name.hash, frame);
    const file = name.encrypted ? undefined : await this.#files.hold(name).catch(() => undefined);
    if (!file) return;
    if (stampOf(file.fd).mtimeMs === mtimeMs)
      for (const index of frame.chunks.keys()) if (!this.#files.verified(name, file, index)) break;
    this.#release(name, file);
  }

  /** See `Blobs.extent`. */
  extent(name: StoredBlob, start: number, end: number): Extent | undefined {
    if (start >= end || end - start > EXTENT_BYTES_MAX) return undefined;
    const extent = this.#files.extent(name, start, end);
    const { memory } = this.#host;
    // Only hits from memory are free of quotas.
    if (extent?.length === name.size && name.size <= PIECE_BYTES && memory.makesRoomFor(name)) {
      const bytes = Buffer.allocUnsafeSlow(name.size);
      extent.file.read([bytes], extent.position);
      memory.add(name.hash, bytes);
    }
    return extent;
  }

  /** Yields a part of a blob. Without `allowsExtents`, all pieces are bytes. */
  async *read(name: StoredBlob, start: number, end: number, allowsExtents: boolean): AsyncGenerator<Piece> {
    const { memory } = this.#host;
    const last = Math.min(end, name.size);
    const held = memory.get(name.hash);
    if (held) return yield* piecesOf(held, 0, start, last);
    if (start >= last) return;
    const file = await this.#hold(name);
    try {
      let kept = this.#mayKeep(name, start <= 0 && last === name.size) ? ([] as Buffer[]) : undefined;
      for (let index = Math.floor(start / CHUNK_BYTES); index * CHUNK_BYTES < last; index++) {
        const base = index * CHUNK_BYTES;
        const extent =
          allowsExtents &&
          this.#files.extent(name, Math.max(start, base), Math.min(last, base + CHUNK_BYTES));
        if (extent && extent.file === file) {
          kept = undefined;
          yield extent;
          continue;
        }
        const isPart = start > base || last < Math.min(name.size, base + CHUNK_BYTES);
        const chunk = await this.#verifiedChunk(file, name, index, isPart && allowsExtents);
        const mayBeExtent = allowsExtents && !name.encrypted && name.size > PIECE_BYTES;
        if (mayBeExtent && isCached(file.fd, HEADER_BYTES + base, 1)) kept = undefined;
        kept?.push(chunk);
        if (kept?.length === chunkCount(name.size)) this.#cache(name, kept);
        yield* piecesOf(chunk, base, start, last);
      }
    } finally {
      this.#release(name, file);
    }
  }

  async chunkHashes(name: StoredBlob): Promise<readonly BlobHash[]> {
    const known = this.#frames.get(name.hash);
    if (known) return known.chunks;
    const file = await this.#hold(name);
    try {
      return (await this.#frame(file, name)).chunks;
    } catch (error) {
      throw await this.#failed(name, error);
    } finally {
      this.#release(name, file);
    }
  }

  /** Forgets a file that is being deleted or replaced. */
  forget(hash: BlobHash): void {
    this.#frames.delete(hash);
    this.#names.delete(hash);
  }

  /** See `VerifiedFiles.closeIdle`. */
  closeIdle(): void {
    this.#files.closeIdle();
  }

  close(): void {
    this.#partlyRead.clear();
    this.#names.clear();
    this.#files.close();
  }

  /** Whether this is still the file of its blob. */
  #isListed(name: StoredBlob): boolean {
    return this.#names.peek(name.hash) === name;
  }

  #mayKeep(name: StoredBlob, isWhole: boolean): boolean {
    if (name.size <= PIECE_BYTES) return true;
    if (!isWhole || !this.#host.memory.accepts(name.size)) return false;
    const isRepeated = this.#readOnce.has(name);
    this.#readOnce.add(name);
    return isRepeated;
  }

  #cache(name: StoredBlob, chunks: readonly Buffer[]): void {
    const { memory } = this.#host;
    if (!this.#isListed(name)) return;
    const bytes = (chunks.length === 1 && chunks[0]) || Buffer.concat(chunks);
    if (name.size <= PIECE_BYTES) memory.offer(name.hash, bytes);
    else memory.add(name.hash, bytes);
  }

  async #verifiedChunk(file: OpenFile, name: StoredBlob, index: number, isPart: boolean): Promise<Buffer> {
    const known = isPart && this.#partlyRead.get(name.hash + index);
    if (known) return known;
    const chunk = await this.#chunk(file, name, index);
    if (!this.#files.verified(name, file, index) && isPart) this.#partlyRead.set(name.hash + index, chunk);
    return chunk;
  }

  /** Reads and verifies a chunk. Throws `CONTENT_MISMATCH` or `STORE_IO`. */
  async #chunk(file: OpenFile, name: StoredBlob, index: number): Promise<Buffer> {
    const { hash } = name;
    try {
      const [{ chunks, salt }, stored] = await this.#stored(file, name, index);
      const chunk = salt ? new ChunkCipher(this.#host.encryptionKey, salt).decrypt(index, stored) : stored;
      if (chunkHashOf(chunk) === chunks[index]) return chunk;
      throw new PresageError('CONTENT_MISMATCH', `chunk ${index} of ${hash} is damaged`, { hash, index });
    } catch (error) {
      throw await this.#failed(name, error);
    }
  }

  async #stored(file: OpenFile, name: StoredBlob, index: number): Promise<[BlobFrame, Buffer]> {
    if (name.size > PIECE_BYTES) {
      const frame = await this.#frame(file, name);
      return [
        frame,
        await this.#bytes(file, name, chunkPosition(index, name.encrypted), storedLength(name, index)),
      ];
    }
    // Each call of the thread pool costs more than the bytes of the frame.
    const all = await this.#bytes(file, name, 0, fileBytes(name));
    const frame = frameOf(all.subarray(0, HEADER_BYTES), all.subarray(tablePosition(name)), name);
    return [frame, all.subarray(HEADER_BYTES, tablePosition(name))];
  }

  async #frame(file: OpenFile, name: StoredBlob): Promise<BlobFrame> {
    const known = this.#frames.get(name.hash);
    // A reader may still have the plain file open that was encrypted a moment ago.
    if (known && (known.salt !== undefined) === name.encrypted) return known;
    const header = await this.#bytes(file, name, 0, HEADER_BYTES);
    const table = await this.#bytes(file, name, tablePosition(name), fileBytes(name) - tablePosition(name));
    const frame = frameOf(header, table, name);
    if (this.#isListed(name)) this.#frames.set(name.hash, frame);
    return frame;
  }

  async #bytes(file: OpenFile, name: StoredBlob, position: number, length: number): Promise<Buffer> {
    this.#files.beforeRead(name, file, position, length);
    const bytes = await readAt(this.#host.files[name.disk]!.calls, file.fd, position, length);
    if (bytes.length < length) throw new PresageError('CONTENT_MISMATCH', 'a blob file is truncated');
    return bytes;
  }

  async #hold(name: StoredBlob): Promise<OpenFile> {
    const wasEncrypted = name.encrypted;
    try {
      return await this.#files.hold(name);
    } catch (error) {
      if (!isMissing(error)) throw await this.#failed(name, error);
      const { hash, disk } = name;
      if (wasEncrypted || !(await this.#host.files[disk]!.exists({ ...name, encrypted: true })))
        throw await this.#failed(
          name,
          new PresageError('CONTENT_MISSING', `blob ${hash} has no file`, { hash }, error),
        );
      name.encrypted = true;
      return this.#hold(name);
    }
  }

  #release(name: StoredBlob, file: OpenFile): void {
    // The blob may have been deleted while its file was being opened.
    if (!this.#isListed(name)) this.#files.forget(name);
    file.release();
  }

  async #failed(name: StoredBlob, error: unknown): Promise<PresageError> {
    const failure = diskError(error, 'reading a blob');
    if (this.#isListed(name)) await this.#host.failed(name, failure);
    return failure;
  }
}

/** Yields the part of `chunk` between the blob offsets `start` and `end`. `base` is the offset of the chunk. */
export function* piecesOf(chunk: Buffer, base: number, start: number, end: number): Generator<Uint8Array> {
  const last = Math.min(chunk.length, end - base);
  for (let at = Math.max(0, start - base); at < last; at += PIECE_BYTES)
    yield chunk.subarray(at, Math.min(at + PIECE_BYTES, last));
}
