import { constants, type FileHandle, open, rm } from 'node:fs/promises';
import { codeOf, PresageError } from '../../../protocol/core/errors.ts';
import { isBlobHash } from '../../../protocol/core/ids.ts';
import {
  type BlobAssembler,
  blobHashOf,
  CHUNK_BYTES,
  type ChunkRequest,
  chunkHashOf,
  type Manifest,
} from '../../../protocol/core/ports/blobs.ts';
import { Extent } from '../../../protocol/core/ports/extents.ts';
import { OpenFile, stampOf } from '../../platform/open-file.ts';
import { isHang } from '../disks/calls.ts';
import { type ChunkCipher, SALT_BYTES } from './cipher.ts';
import { diskError, readExactly, withFolder, writeExactly } from './files.ts';
import {
  chunkCount,
  chunkPosition,
  encodeFrame,
  fileBytes,
  HEADER_BYTES,
  SALT_AT,
  storedLength,
  tablePosition,
} from './format.ts';
import type { WriterHost } from './spool.ts';

/** Number of assemblers that this process has created. */
let assemblers = 0;

/** The parts of the store that an assembler uses. */
export interface AssemblerHost extends Omit<WriterHost, 'cipher' | 'hasher' | 'size'> {
  readonly disk: number;
  /** Returns the cipher for a salt, or for a new random salt. Undefined if the blob is not encrypted. */
  readonly cipherOf: ((salt?: Buffer) => ChunkCipher) | undefined;
  /** Called once, when the assembler has finished or was aborted. */
  closed(leavesFile: boolean): Promise<void>;
}

/**
 * Tracks the chunks of a partial blob while a transfer writes them through `ChunkFile`. Chunks left by an earlier
 * attempt are recognized by their hashes. `abort` keeps the file for a later `resume`.
 */
export class ChunkAssembler implements BlobAssembler {
  readonly #number = ++assemblers;
  readonly #host: AssemblerHost;
  readonly #manifest: Manifest;
  readonly #file: FileHandle;
  /** The same file, which stays open until its last reader has released it. */
  readonly #followed: OpenFile;
  readonly #cipher: ChunkCipher | undefined;
  readonly #missing: Set<number>;
  readonly #awaited = new Set<number>();
  readonly #reserved: number;
  #waiting: (() => void)[] = [];
  #finishing: Promise<void> | undefined;
  #closed = false;
  /** Whether no earlier attempt has left the file. If it has one chunk, `ChunkFile` then completes it. */
  #isNew = false;

  private constructor(
    host: AssemblerHost,
    manifest: Manifest,
    file: FileHandle,
    cipher: ChunkCipher | undefined,
    reserved: number,
  ) {
    this.#host = host;
    this.#manifest = manifest;
    this.#file = file;
    this.#followed = new OpenFile(file.fd, {
      load: async (position, length) => {
        const start = (position - HEADER_BYTES) % CHUNK_BYTES;
        const chunk = await this.#verified(Math.floor((position - HEADER_BYTES) / CHUNK_BYTES));
        return chunk.subarray(start, start + length);
      },
      close: () => void host.calls.cleanUp(() => file.close()),
    });
    this.#cipher = cipher;
    this.#missing = new Set(manifest.chunks.keys());
    this.#reserved = reserved;
  }

  /** Creates or resumes a partial blob, and reserves space for all of it. Throws `STORE_FULL`. */
  static async open(
    host: AssemblerHost,
    manifest: Manifest,
    alreadyCounted: number,
  ): Promise<ChunkAssembler> {
    const encrypted = host.cipherOf !== undefined;
    const reserved = fileBytes({ size: manifest.size, encrypted });
    const { calls, cipherOf: make } = host;
    let counted = alreadyCounted;
    let opened: FileHandle | undefined;
    try {
      await host.space.reserve(Math.max(0, reserved - alreadyCounted));
      if (alreadyCounted > reserved) host.space.release(alreadyCounted - reserved);
      counted = reserved;
      const file = await host.space.withRoom(() =>
        calls.run(
          () => withFolder(host.path, () => open(host.path, constants.O_RDWR | constants.O_CREAT, 0o600)),
          (late) => late.close(),
        ),
      );
      opened = file;
      const present = alreadyCounted > 0 || encrypted ? (await calls.run(() => file.stat())).size : 0;
      const cipher = make && (await calls.run(() => cipherOf(file, present, make)));
      const assembler = new ChunkAssembler(host, manifest, file, cipher, reserved);
      assembler.#isNew = present === 0;
      for (const index of manifest.chunks.keys()) {
        const shape = { size: manifest.size, encrypted };
        if (chunkPosition(index, encrypted) + storedLength(shape, index) > present) break;
        if (await assembler.#holds(index)) assembler.#missing.delete(index);
      }
      return assembler;
    } catch (error) {
      host.space.release(counted);
      if (opened || alreadyCounted > 0 || !isHang(error))
        await calls.cleanUp(() => rm(host.path, { force: true }).finally(() => opened?.close()));
      throw host.failed(diskError(error, 'opening a partial blob'));
    }
  }

  missing(): readonly number[] {
    return [...this.#missing].sort((a, b) => a - b);
  }

  awaited(): readonly number[] {
    return [...this.#awaited];
  }

  request(index: number): ChunkRequest {
    const { hash: content, size, chunks } = this.#manifest;
    const hash = chunks[index];
    if (hash === undefined) throw new PresageError('INTERNAL', `the blob has no chunk ${index}`);
    return {
      content,
      size,
      index,
      hash,
      encrypted: this.#cipher !== undefined,
      disk: this.#host.disk,
      assembler: this.#number,
    };
  }

  written(index: number): void {
    this.#awaited.delete(index);
    if (this.#missing.delete(index)) this.#wake();
  }

  /**
   * Reads a chunk, waiting for it if necessary. Returns an empty buffer for the index after the last chunk, and
   * undefined once the assembler has finished or was aborted. The caller must release the file of an extent. Throws
   * `CONTENT_MISMATCH`.
   */
  async chunk(index: number, allowsExtent: boolean): Promise<Buffer | Extent | undefined> {
    if (index === this.#manifest.chunks.length) return Buffer.alloc(0);
    if (this.#missing.has(index)) this.#awaited.add(index);
    while (this.#missing.has(index) && !this.#closed)
      await new Promise<void>((resolve) => this.#waiting.push(resolve));
    try {
      if (!this.#closed) return (allowsExtent && this.#heldExtent(index)) || (await this.#verified(index));
    } catch (error) {
      if (!this.#closed) throw diskError(error, 'reading a partial blob');
    }
    await this.#finishing?.catch(() => undefined);
    return undefined;
  }

  finish(): Promise<void> {
    if (!this.#finishing && !this.#closed && this.#missing.size > 0) {
      const reason = `${this.#missing.size} chunks are missing`;
      return Promise.reject(new PresageError('CONTENT_MISSING', reason, { hash: this.#manifest.hash }));
    }
    this.#finishing ??= this.#finish();
    return this.#finishing;
  }

  async abort(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    this.#wake();
    this.#followed.release();
    await this.#host.closed(true);
  }

  #wake(): void {
    for (const resolve of this.#waiting.splice(0)) resolve();
  }

  /** The transfer has verified a chunk, so it is not hashed again while it stays in the page cache. */
  #heldExtent(index: number): Extent | undefined {
    const length = storedLength({ size: this.#manifest.size, encrypted: false }, index);
    const { hash } = this.request(index);
    const extent = new Extent(this.#followed, chunkPosition(index, false), length, { length, hash });
    if (this.#cipher || !this.#followed.isReady(extent.position, length)) return undefined;
    this.#followed.hold();
    return extent;
  }

  async #verified(index: number): Promise<Buffer> {
    const chunk = await this.#read(index);
    if (chunkHashOf(chunk) === this.#manifest.chunks[index]) return chunk;
    throw new PresageError('CONTENT_MISMATCH', `chunk ${index} of a partial blob is damaged`);
  }

  /** Reads and decrypts a chunk without verifying its hash. */
  async #read(index: number): Promise<Buffer> {
    const shape = { size: this.#manifest.size, encrypted: this.#cipher !== undefined };
    const stored = await this.#host.calls.run(() =>
      readExactly(this.#file, chunkPosition(index, shape.encrypted), storedLength(shape, index)),
    );
    return this.#cipher?.decrypt(index, stored) ?? stored;
  }

  async #holds(index: number): Promise<boolean> {
    try {
      return chunkHashOf(await this.#read(index)) === this.#manifest.chunks[index];
    } catch (error) {
      // Decryption fails if the chunk was never written, or was written with another key.
      if (codeOf(error) === 'CONTENT_MISMATCH') return false;
      throw error;
    }
  }

  async #writeFrame(shape: { readonly size: number; readonly encrypted: boolean }): Promise<void> {
    const { header, table } = encodeFrame(this.#manifest, this.#cipher?.salt);
    await writeExactly(this.#file, tablePosition(shape), table);
    await writeExactly(this.#file, 0, header);
    if (stampOf(this.#file.fd).size > fileBytes(shape)) await this.#file.truncate(fileBytes(shape));
  }

  async #finish(): Promise<void> {
    if (this.#closed) throw new PresageError('CANCELLED', 'the partial blob was aborted');
    this.#closed = true;
    this.#wake();
    const shape = { size: this.#manifest.size, encrypted: this.#cipher !== undefined };
    try {
      const isFramed =
        this.#isNew && shape.size <= CHUNK_BYTES && stampOf(this.#file.fd).size === fileBytes(shape);
      if (!isFramed) await this.#host.calls.run(() => this.#writeFrame(shape));
      const frame = { ...this.#manifest, salt: this.#cipher?.salt };
      await this.#host.commit(frame, this.#host.path, this.#reserved, this.#followed.seal());
    } catch (error) {
      await this.#host.calls.cleanUp(() => rm(this.#host.path, { force: true }));
      this.#host.space.release(this.#reserved);
      throw this.#host.failed(diskError(error, 'finishing a blob'));
    } finally {
      this.#followed.release();
      await this.#host.closed(false);
    }
  }
}

/** Returns the cipher of a partial file. For a new file, writes the salt before any chunk is encrypted. */
async function cipherOf(
  file: FileHandle,
  present: number,
  make: (salt?: Buffer) => ChunkCipher,
): Promise<ChunkCipher> {
  if (present >= HEADER_BYTES) {
    const salt = await readExactly(file, SALT_AT, SALT_BYTES);
    // After a power failure, the chunks may be on disk while the salt is still all zeros.
    if (salt.some((byte) => byte !== 0)) return make(salt);
  }
  const cipher = make();
  await writeExactly(file, SALT_AT, cipher.salt);
  return cipher;
}

/** The assembler for a blob that is already stored. */
export const FINISHED: BlobAssembler = {
  missing: () => [],
  request: () => {
    throw new PresageError('INTERNAL', 'no chunk is missing');
  },
  written: () => undefined,
  finish: async () => undefined,
  abort: async () => undefined,
};

/** Throws `CONTENT_TOO_LARGE`, or `CONTENT_MISMATCH` if the chunk hashes do not match the blob's size and hash. */
export function checkManifest({ size, hash, chunks }: Manifest, maxObjectBytes: number): void {
  if (size > maxObjectBytes) throw new PresageError('CONTENT_TOO_LARGE', undefined, { size });
  const sound =
    Number.isSafeInteger(size) &&
    size >= 0 &&
    chunks.length === chunkCount(size) &&
    chunks.every(isBlobHash) &&
    blobHashOf(size, chunks) === hash;
  if (!sound) throw new PresageError('CONTENT_MISMATCH', 'the manifest does not match the blob', { hash });
}
