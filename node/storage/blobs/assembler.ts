import { type FileHandle, open, rm } from 'node:fs/promises';
import { codeOf, PresageError } from '../../../protocol/errors.ts';
import { isBlobHash } from '../../../protocol/ids.ts';
import {
  type BlobAssembler,
  blobHashOf,
  type ChunkRequest,
  chunkHashOf,
  type Manifest,
} from '../../../protocol/ports/blobs.ts';
import { type ChunkCipher, SALT_BYTES } from './cipher.ts';
import { diskError, readExactly, writeExactly } from './files.ts';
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
import type { WriterHost } from './writer.ts';

/** Assemblers since the start. */
let assemblers = 0;

/** What an assembler needs of the store beside what a writer needs. */
export interface AssemblerHost extends Omit<WriterHost, 'cipher'> {
  /** Cipher of a file by its salt, a new one without; absent if the content is not to be encrypted. */
  readonly cipherOf: ((salt?: Buffer) => ChunkCipher) | undefined;
  /** Called once when the assembler is finished or called off. */
  closed(): Promise<void>;
}

/**
 * Keeps account of a content whose chunks a transfer writes into the partial area (`ChunkFile`). Which chunks a file
 * of an earlier run contains is learned by hashing them. `abort` keeps the chunks on disk for a later `resume`; the
 * store deletes those that nobody resumes.
 */
export class ChunkAssembler implements BlobAssembler {
  readonly #number = ++assemblers;
  readonly #host: AssemblerHost;
  readonly #manifest: Manifest;
  readonly #file: FileHandle;
  readonly #cipher: ChunkCipher | undefined;
  readonly #missing: Set<number>;
  readonly #reserved: number;
  #waiting: (() => void)[] = [];
  #finishing: Promise<void> | undefined;
  #closed = false;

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
    this.#cipher = cipher;
    this.#missing = new Set(manifest.chunks.keys());
    this.#reserved = reserved;
  }

  /** Opens or resumes a partial content. The space of the whole is reserved at once. Fails with `STORE_FULL`. */
  static async open(
    host: AssemblerHost,
    manifest: Manifest,
    alreadyCounted: number,
  ): Promise<ChunkAssembler> {
    const encrypted = host.cipherOf !== undefined;
    const reserved = fileBytes({ size: manifest.size, encrypted });
    await host.space.reserve(Math.max(0, reserved - alreadyCounted));
    if (alreadyCounted > reserved) host.space.release(alreadyCounted - reserved);
    try {
      const file = await open(host.path, 'a+', 0o600).then(async (created) => {
        await created.close();
        return open(host.path, 'r+');
      });
      const present = (await file.stat()).size;
      const cipher = host.cipherOf && (await cipherOf(file, present, host.cipherOf));
      const assembler = new ChunkAssembler(host, manifest, file, cipher, reserved);
      for (const index of manifest.chunks.keys()) {
        const shape = { size: manifest.size, encrypted };
        if (chunkPosition(index, encrypted) + storedLength(shape, index) > present) break;
        if (await assembler.#holds(index)) assembler.#missing.delete(index);
      }
      return assembler;
    } catch (error) {
      host.space.release(reserved);
      await rm(host.path, { force: true }).catch(() => undefined);
      throw diskError(error, 'Opening a partial content');
    }
  }

  missing(): readonly number[] {
    return [...this.#missing].sort((a, b) => a - b);
  }

  request(index: number): ChunkRequest {
    const { hash: content, size, chunks } = this.#manifest;
    const hash = chunks[index];
    if (hash === undefined) throw new PresageError('INTERNAL', `the content has no chunk ${index}`);
    return { content, size, index, hash, encrypted: this.#cipher !== undefined, assembler: this.#number };
  }

  written(index: number): void {
    if (this.#missing.delete(index)) this.#wake();
  }

  /**
   * Reads a chunk, and waits for it if it is missing. The one after the last is empty. `undefined` once the content is
   * finished or called off. Fails with `CONTENT_MISMATCH`.
   */
  async chunk(index: number): Promise<Buffer | undefined> {
    if (index === this.#manifest.chunks.length) return Buffer.alloc(0);
    while (this.#missing.has(index) && !this.#closed)
      await new Promise<void>((resolve) => this.#waiting.push(resolve));
    try {
      if (!this.#closed) {
        const chunk = await this.#read(index);
        if (chunkHashOf(chunk) === this.#manifest.chunks[index]) return chunk;
        throw new PresageError('CONTENT_MISMATCH', `Chunk ${index} of a partial content is damaged`);
      }
    } catch (error) {
      if (!this.#closed) throw diskError(error, 'Reading a partial content');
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
    await this.#file.close().catch(() => undefined);
    await this.#host.closed();
  }

  #wake(): void {
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const resolve of waiting) resolve();
  }

  /** The bytes of a chunk as the file has them. */
  async #read(index: number): Promise<Buffer> {
    const shape = { size: this.#manifest.size, encrypted: this.#cipher !== undefined };
    const stored = await readExactly(
      this.#file,
      chunkPosition(index, shape.encrypted),
      storedLength(shape, index),
    );
    return this.#cipher?.decrypt(index, stored) ?? stored;
  }

  async #holds(index: number): Promise<boolean> {
    try {
      return chunkHashOf(await this.#read(index)) === this.#manifest.chunks[index];
    } catch (error) {
      // A chunk that does not open was never written, or with another key.
      if (codeOf(error) === 'CONTENT_MISMATCH') return false;
      throw error;
    }
  }

  async #finish(): Promise<void> {
    if (this.#closed) throw new PresageError('CANCELLED', 'The assembly was called off');
    this.#closed = true;
    this.#wake();
    const shape = { size: this.#manifest.size, encrypted: this.#cipher !== undefined };
    try {
      const { header, table } = encodeFrame(this.#manifest, 'disk', this.#cipher?.salt);
      await writeExactly(this.#file, tablePosition(shape), table);
      await writeExactly(this.#file, 0, header);
      await this.#file.truncate(fileBytes(shape));
      await this.#file.sync();
      await this.#file.close();
      const frame = { ...this.#manifest, salt: this.#cipher?.salt };
      await this.#host.adopt(frame, this.#host.path, this.#reserved, undefined);
    } catch (error) {
      await this.#file.close().catch(() => undefined);
      await rm(this.#host.path, { force: true }).catch(() => undefined);
      this.#host.space.release(this.#reserved);
      throw diskError(error, 'Finishing a content');
    } finally {
      await this.#host.closed();
    }
  }
}

/** The cipher that a partial file was begun with; the salt of a new one is written before anything is encrypted. */
async function cipherOf(
  file: FileHandle,
  present: number,
  make: (salt?: Buffer) => ChunkCipher,
): Promise<ChunkCipher> {
  if (present >= HEADER_BYTES) {
    const salt = await readExactly(file, SALT_AT, SALT_BYTES);
    // A hole where the salt should be: after a loss of power the chunks may be there without it.
    if (salt.some((byte) => byte !== 0)) return make(salt);
  }
  const cipher = make();
  await writeExactly(file, SALT_AT, cipher.salt);
  return cipher;
}

/** What `resume` returns for a content that is stored already. */
export const FINISHED: BlobAssembler = {
  missing: () => [],
  request: () => {
    throw new PresageError('INTERNAL', 'no chunk is missing');
  },
  written: () => undefined,
  finish: async () => undefined,
  abort: async () => undefined,
};

/** Throws `CONTENT_TOO_LARGE`, or `CONTENT_MISMATCH` for a manifest whose chunks do not make up the content. */
export function checkManifest({ size, hash, chunks }: Manifest, maxObjectBytes: number): void {
  if (size > maxObjectBytes) throw new PresageError('CONTENT_TOO_LARGE', undefined, { size });
  const sound =
    Number.isSafeInteger(size) &&
    size >= 0 &&
    chunks.length === chunkCount(size) &&
    chunks.every(isBlobHash) &&
    blobHashOf(size, chunks) === hash;
  if (!sound) throw new PresageError('CONTENT_MISMATCH', 'The chunks do not make up the content', { hash });
}
