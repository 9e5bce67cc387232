import { type FileHandle, open, rm } from 'node:fs/promises';
import { PresageError } from '../../../protocol/errors.ts';
import type { BlobHash } from '../../../protocol/ids.ts';
import { type BlobWriter, blobHashOf, CHUNK_BYTES, chunkHashOf } from '../../../protocol/ports/blobs.ts';
import type { ChunkCipher } from './cipher.ts';
import { diskError, writeExactly } from './files.ts';
import { chunkPosition, encodeFrame, type Frame, HEADER_BYTES, tablePosition } from './format.ts';
import type { BlobSpace } from './space.ts';

/** The parts of the store that a writer uses. */
export interface WriterHost {
  readonly space: BlobSpace;
  readonly maxObjectBytes: number;
  readonly path: string;
  /** Commits a synced file, or discards it if the blob is already stored. Takes over the reserved bytes. */
  commit(frame: Frame, path: string, reserved: number, whole: Buffer | undefined): Promise<void>;
  /** Undefined if the blob is not encrypted. */
  readonly cipher: ChunkCipher | undefined;
}

/**
 * Streams a blob whose hash is not yet known into `temp/`, chunk by chunk. A blob below one chunk takes a single write.
 * Callers must not modify a buffer after passing it in, and calls must not overlap.
 */
export class StreamWriter implements BlobWriter {
  readonly #host: WriterHost;
  readonly #chunks: BlobHash[] = [];
  #pieces: Uint8Array[] = [];
  #gathered = 0;
  #size = 0;
  #reserved = 0;
  #file: FileHandle | undefined;
  #closed = false;

  constructor(host: WriterHost) {
    this.#host = host;
  }

  async write(bytes: Uint8Array): Promise<void> {
    if (this.#closed) throw new PresageError('INTERNAL', 'write to a finished blob');
    if (this.#size + bytes.length > this.#host.maxObjectBytes)
      throw new PresageError('CONTENT_TOO_LARGE', undefined, { limit: this.#host.maxObjectBytes });
    this.#size += bytes.length;
    let rest = bytes;
    while (this.#gathered + rest.length >= CHUNK_BYTES) {
      const part = rest.subarray(0, CHUNK_BYTES - this.#gathered);
      this.#pieces.push(part);
      this.#gathered += part.length;
      rest = rest.subarray(part.length);
      await this.#flush();
    }
    if (rest.length > 0) {
      this.#pieces.push(rest);
      this.#gathered += rest.length;
    }
  }

  async finish(): Promise<{ hash: BlobHash; size: number; chunks: readonly BlobHash[] }> {
    if (this.#closed) throw new PresageError('INTERNAL', 'a blob was finished twice');
    this.#closed = true;
    try {
      const single = this.#file === undefined;
      const last = this.#take();
      if (last.length > 0) this.#chunks.push(chunkHashOf(last));
      const { cipher } = this.#host;
      const hash = blobHashOf(this.#size, this.#chunks);
      const manifest = { hash, size: this.#size, chunks: this.#chunks };
      const { header, table } = encodeFrame(manifest, 'disk', cipher?.salt);
      const encrypted = cipher !== undefined;
      const index = this.#chunks.length - 1;
      const stored = cipher && last.length > 0 ? cipher.encrypt(index, last) : last;
      await this.#reserve(HEADER_BYTES + stored.length + table.length);
      const file = await this.#open();
      if (single) {
        await this.#write(file, 0, Buffer.concat([header, stored, table]));
      } else {
        if (last.length > 0) await this.#write(file, chunkPosition(index, encrypted), stored);
        await this.#write(file, tablePosition({ size: this.#size, encrypted }), table);
        await this.#write(file, 0, header);
      }
      await file.sync();
      await file.close();
      this.#file = undefined;
      const frame = { ...manifest, salt: cipher?.salt };
      await this.#host.commit(frame, this.#host.path, this.#reserved, single ? last : undefined);
      return manifest;
    } catch (error) {
      await this.#discard();
      throw diskError(error, 'storing a blob');
    }
  }

  async abort(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    await this.#discard();
  }

  /** Moves the buffered pieces into one newly allocated buffer. */
  #take(): Buffer {
    const buffer = Buffer.allocUnsafeSlow(this.#gathered);
    let at = 0;
    for (const piece of this.#pieces) {
      buffer.set(piece, at);
      at += piece.length;
    }
    this.#pieces = [];
    this.#gathered = 0;
    return buffer;
  }

  async #flush(): Promise<void> {
    const chunk = this.#take();
    const { cipher } = this.#host;
    const index = this.#chunks.length;
    this.#chunks.push(chunkHashOf(chunk));
    try {
      const stored = cipher?.encrypt(index, chunk) ?? chunk;
      await this.#reserve(stored.length);
      await this.#write(await this.#open(), chunkPosition(index, cipher !== undefined), stored);
    } catch (error) {
      this.#closed = true;
      await this.#discard();
      throw diskError(error, 'writing a blob');
    }
  }

  async #reserve(bytes: number): Promise<void> {
    await this.#host.space.reserve(bytes);
    this.#reserved += bytes;
  }

  /** Writes bytes. If the disk is full, frees space and retries once. */
  async #write(file: FileHandle, position: number, bytes: Buffer): Promise<void> {
    try {
      await writeExactly(file, position, bytes);
    } catch (error) {
      if (diskError(error, '').code !== 'STORE_FULL') throw error;
      await this.#host.space.freeSpace(bytes.length);
      await writeExactly(file, position, bytes);
    }
  }

  async #open(): Promise<FileHandle> {
    this.#file ??= await open(this.#host.path, 'wx', 0o600);
    return this.#file;
  }

  async #discard(): Promise<void> {
    this.#pieces = [];
    await this.#file?.close().catch(() => undefined);
    this.#file = undefined;
    this.#host.space.release(this.#reserved);
    this.#reserved = 0;
    await rm(this.#host.path, { force: true }).catch(() => undefined);
  }
}
