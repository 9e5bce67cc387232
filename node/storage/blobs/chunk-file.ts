import { type FileHandle, open } from 'node:fs/promises';
import { BlobTable, type BlobTableMemory } from '../../../protocol/core/blob-table.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { BlobHash } from '../../../protocol/core/ids.ts';
import { CHUNK_BYTES, type ChunkRequest, chunkHashOf } from '../../../protocol/core/ports/blobs.ts';
import { Extent } from '../../../protocol/core/ports/extents.ts';
import { OpenFile } from '../../platform/open-file.ts';
import { isCached } from '../../platform/page-cache.ts';
import type { DiskCalls } from '../disks/calls.ts';
import { ChunkCipher, SALT_BYTES } from './cipher.ts';
import { BlobFiles, diskError, isMissing, readExactly, readInto, writeExactly } from './files.ts';
import { type BlobName, chunkPosition, encodeFrame, HEADER_BYTES, SALT_AT, storedLength } from './format.ts';

/** What another thread needs to find and read blobs. */
export interface BlobPlace {
  /** The directory of the blobs on each disk. */
  readonly directories: readonly string[];
  readonly table: BlobTableMemory;
  /** Encrypts the blobs of private sites. */
  readonly encryptionKey: Uint8Array;
}

/**
 * The transfer thread's handle to a complete blob, or to a partial one that `ChunkAssembler` has created. Writes verify
 * the hash of each chunk. Reads do not, because the receiving PoP does.
 */
export class ChunkFile {
  readonly size: number;
  readonly #calls: DiskCalls;
  readonly #file: FileHandle;
  /** The same file, which stays open until its last extent is sent. */
  readonly #sent: OpenFile;
  readonly #cipher: ChunkCipher | undefined;
  /** Chunks that have been written; undefined for a complete blob. */
  readonly #written: Set<number> | undefined;

  private constructor(
    calls: DiskCalls,
    size: number,
    file: FileHandle,
    cipher: ChunkCipher | undefined,
    isWhole: boolean,
  ) {
    this.#calls = calls;
    this.size = size;
    this.#file = file;
    this.#sent = new OpenFile(file.fd, {
      load: (position, length) => calls.run(() => readExactly(file, position, length)),
      close: () => void calls.cleanUp(() => file.close()),
    });
    this.#cipher = cipher;
    this.#written = isWhole ? undefined : new Set();
  }

  /** Opens a complete blob. Throws `CONTENT_MISSING` or `STORE_IO`. */
  static async openWhole(place: BlobPlace, hash: BlobHash): Promise<ChunkFile> {
    const file = new BlobTable(place.table).get(hash);
    if (!file) throw new PresageError('CONTENT_MISSING', undefined, { hash });
    const openAs = (encrypted: boolean): Promise<ChunkFile> => {
      const name = { hash, size: file.size, encrypted };
      return ChunkFile.#open(place, new BlobFiles(place.directories[file.disk]!), name, true);
    };
    try {
      return await openAs(file.encrypted).catch((error) =>
        isMissing(error) ? openAs(true) : Promise.reject(error),
      );
    } catch (error) {
      if (isMissing(error)) throw new PresageError('CONTENT_MISSING', undefined, { hash }, error);
      throw diskError(error, 'opening a blob');
    }
  }

  /** Opens a partial blob, or the complete one if a transfer that shares its assembler has finished it. Throws `STORE_IO`. */
  static async openPartial(
    place: Omit<BlobPlace, 'table'>,
    { content: hash, size, encrypted, disk }: ChunkRequest,
  ): Promise<ChunkFile> {
    const name = { hash, size, encrypted };
    const files = new BlobFiles(place.directories[disk]!);
    try {
      return await ChunkFile.#open(place, files, name, false).catch((error) =>
        isMissing(error) ? ChunkFile.#open(place, files, name, true) : Promise.reject(error),
      );
    } catch (error) {
      throw diskError(error, 'opening a partial blob');
    }
  }

  static async #open(
    { encryptionKey }: Pick<BlobPlace, 'encryptionKey'>,
    files: BlobFiles,
    name: BlobName,
    isWhole: boolean,
  ): Promise<ChunkFile> {
    const { size, encrypted } = name;
    const opening = async () => {
      const file = await (isWhole ? open(files.path(name), 'r') : open(files.partial(name), 'r+'));
      await using failing = new AsyncDisposableStack();
      failing.use(file);
      const salt = encrypted ? await readExactly(file, SALT_AT, SALT_BYTES) : undefined;
      failing.move();
      return new ChunkFile(files.calls, size, file, salt && new ChunkCipher(encryptionKey, salt), isWhole);
    };
    return files.calls.run(opening, (late) => late.#file.close());
  }

  /** Whether all bytes from `start` to `end` (exclusive) can be read. */
  has(start: number, end: number): boolean {
    for (let index = Math.floor(start / CHUNK_BYTES); index * CHUNK_BYTES < end; index += 1)
      if (this.#written?.has(index) === false) return false;
    return true;
  }

  /** Returns the bytes that `read` would, if they are plain and in the page cache. */
  extent(start: number, end: number): Extent | undefined {
    const length = Math.min(end - start, CHUNK_BYTES - (start % CHUNK_BYTES));
    const isReady = !this.#cipher && isCached(this.#file.fd, HEADER_BYTES + start, length);
    return isReady ? new Extent(this.#sent, HEADER_BYTES + start, length) : undefined;
  }

  /** Reads from `start` to `end` (exclusive), but not beyond the chunk. Uses `buffer` unless the blob is encrypted. */
  async read(buffer: Buffer, start: number, end: number): Promise<Buffer> {
    const index = Math.floor(start / CHUNK_BYTES);
    const base = index * CHUNK_BYTES;
    const last = Math.min(end, base + CHUNK_BYTES);
    const shape = { size: this.size, encrypted: this.#cipher !== undefined };
    const position = chunkPosition(index, shape.encrypted);
    if (this.#cipher) {
      const stored = await this.#calls.run(() =>
        readExactly(this.#file, position, storedLength(shape, index)),
      );
      return this.#cipher.decrypt(index, stored).subarray(start - base, last - base);
    }
    const part = buffer.subarray(0, last - start);
    let reading: Promise<void> | undefined;
    const read = () => {
      reading = readInto(this.#file, position + start - base, part);
      return reading;
    };
    // The caller must not reuse its buffer while an overdue read can fill it. The peer has a deadline of its own.
    await this.#calls.run(read).finally(() => reading);
    return part;
  }

  /** Verifies a chunk, and writes it unless the blob is complete. Throws `CONTENT_MISMATCH` or `STORE_*`. */
  async write({ content, index, hash }: ChunkRequest, bytes: Uint8Array): Promise<void> {
    if (chunkHashOf(bytes) !== hash)
      throw new PresageError('CONTENT_MISMATCH', `chunk ${index} does not match its hash`, { content });
    if (!this.#written) return;
    const stored = this.#cipher?.encrypt(index, bytes) ?? bytes;
    const position = chunkPosition(index, this.#cipher !== undefined);
    // Write the only chunk of a blob with its header and table, which saves the main thread two calls for each slice.
    const manifest = { hash: content, size: this.size, chunks: [hash] };
    const frame = this.size <= CHUNK_BYTES ? encodeFrame(manifest, this.#cipher?.salt) : undefined;
    const pieces = frame ? [frame.header, stored, frame.table] : [stored];
    await this.#calls
      .run(() => writeExactly(this.#file, frame ? 0 : position, ...pieces))
      .catch((error) => {
        throw diskError(error, 'writing a chunk');
      });
    this.#written.add(index);
  }

  async close(): Promise<void> {
    this.#sent.release();
  }
}
