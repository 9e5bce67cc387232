import { createHash } from 'node:crypto';
import { type FileHandle, open, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { codeOf, PresageError } from '../../../protocol/core/errors.ts';
import { type BlobHash, idBytes } from '../../../protocol/core/ids.ts';
import { chunksOfBlob1, SALT_OF_BLOB_1 } from '../../../protocol/core/legacy/blob-file.ts';
import { blobHashOf, CHUNK_BYTES, chunkHashOf } from '../../../protocol/core/ports/blobs.ts';
import type { Table } from '../../../protocol/core/ports/database.ts';
import { MAX_BODY_BYTES } from '../../../protocol/core/ports/entries.ts';
import { ChunkCipher } from '../../storage/blobs/cipher.ts';
import { BlobFiles, readExactly, writeExactly } from '../../storage/blobs/files.ts';
import {
  type BlobName,
  chunkPosition,
  encodeFrame,
  fileBytes,
  tablePosition,
} from '../../storage/blobs/format.ts';
import { encryptionKey } from '../../storage/storage.ts';
import { allFinished, inBatches, type Migration, progress, rawTable } from './migration.ts';

/** Limits of a batch of large files: their number, and the bytes after which no file is added. */
const BATCH_FILES = 32;
const BATCH_BYTES = 32 << 20;

/** A file in today's format, which has yet to get its name. */
interface Converted {
  readonly old: BlobName;
  readonly hash: BlobHash;
  readonly path: string;
}

/**
 * The blob files of the first release, which had one for every body. Small bodies move into the segments. Large ones
 * are hashed again, and get a new header, chunk table and name. Only encrypted ones have to be copied.
 */
export class OldBlobs {
  readonly #migration: Migration;
  readonly #files: BlobFiles;
  readonly #key: Uint8Array;
  readonly #names: Map<BlobHash, BlobName>;
  /** New hashes by old hash, where they differ. */
  readonly #renamed: Table<Uint8Array>;

  private constructor(migration: Migration, files: BlobFiles, key: Uint8Array, names: readonly BlobName[]) {
    this.#migration = migration;
    this.#files = files;
    this.#key = key;
    this.#names = new Map(names.map((name) => [name.hash, name]));
    this.#renamed = rawTable(migration.database, 'renamedBlobs');
  }

  static async open(migration: Migration): Promise<OldBlobs> {
    const files = await BlobFiles.open(join(migration.config.dataDir, 'blobs'));
    // Unfinished transfers cannot be resumed, because their chunks have another length.
    await files.sweep(Number.POSITIVE_INFINITY, 0);
    const found: BlobName[] = [];
    for await (const names of files.list()) found.push(...names);
    // A crash while a blob was being encrypted leaves it in both forms.
    const encrypted = new Set(found.filter((name) => name.encrypted).map(({ hash }) => hash));
    const isSurplus = (name: BlobName): boolean => !name.encrypted && encrypted.has(name.hash);
    for (const name of found.filter(isSurplus)) await files.remove(name);
    const kept = found.filter((name) => !isSurplus(name));
    return new OldBlobs(migration, files, encryptionKey(migration.identity.privateKey), kept);
  }

  /** Size of all files. */
  get bytes(): number {
    return [...this.#names.values()].reduce((sum, name) => sum + fileBytes(name), 0);
  }

  /** Converts the large files, and deletes damaged ones. */
  async convertLarge(): Promise<void> {
    const names = [...this.#names.values()].filter(({ size }) => size > MAX_BODY_BYTES);
    const report = progress(this.#migration, 'the bytes of large files', sizeOf(names));
    const isFull = (batch: readonly BlobName[]): boolean =>
      batch.length >= BATCH_FILES || sizeOf(batch) >= BATCH_BYTES;
    for await (const batch of inBatches(names, isFull)) {
      const converted = (await allFinished(batch.map((name) => this.#convert(name)))).filter((one) => !!one);
      // Records find a file by its old hash, so the new one must be on disk before the file is renamed.
      await this.#renamed.batch(
        converted
          .filter(({ old, hash }) => hash !== old.hash)
          .map(({ old, hash }) => ({ type: 'put', key: old.hash, value: idBytes(hash) })),
        { sync: true },
      );
      await allFinished(converted.map((one) => this.#commit(one)));
      report(sizeOf(batch));
    }
  }

  /** Returns today's hash of a large blob, given either hash. Returns undefined if the blob is not stored. */
  async hashOf(hash: BlobHash): Promise<BlobHash | undefined> {
    if (this.#names.has(hash)) return hash;
    const renamed = await this.#renamed.get(hash);
    const current = renamed && (renamed.toHex() as BlobHash);
    return current && this.#names.has(current) ? current : undefined;
  }

  /** Returns a small body, or undefined if it is missing or damaged. */
  async read(hash: BlobHash): Promise<Uint8Array | undefined> {
    const name = this.#names.get(hash);
    const read = async (file: FileHandle, name: BlobName): Promise<Uint8Array> => {
      let body: Uint8Array = new Uint8Array();
      for await (const chunk of this.#chunks(file, name)) body = chunk;
      return body;
    };
    return name && unlessLost(() => withFile(this.#files.path(name), 'r', (file) => read(file, name)));
  }

  async remove(hash: BlobHash): Promise<void> {
    const name = this.#names.get(hash);
    this.#names.delete(hash);
    if (name) await this.#files.remove(name);
  }

  /** Deletes the small files that are left, to which no record referred. */
  async removeSmall(): Promise<void> {
    const names = [...this.#names.values()].filter(({ size }) => size <= MAX_BODY_BYTES);
    for await (const batch of inBatches(names)) await allFinished(batch.map(({ hash }) => this.remove(hash)));
  }

  /** Returns undefined if the file is converted already, or damaged. */
  async #convert(old: BlobName): Promise<Converted | undefined> {
    const oldPath = this.#files.path(old);
    const path = old.encrypted ? this.#files.temp(old.hash) : oldPath;
    const convert = async (file: FileHandle): Promise<BlobHash | 'done'> => {
      if (await unlessLost(() => this.#files.frame(file, old))) return 'done';
      if (!old.encrypted) return this.#rewrite(old, file, file);
      return withFile(path, 'w', (copy) => this.#rewrite(old, file, copy));
    };
    const hash = await unlessLost(() => withFile(oldPath, 'r+', convert));
    if (hash) return hash === 'done' ? undefined : { old, hash, path };
    this.#migration.log.warn('a damaged file is not migrated; it is fetched again', { file: oldPath });
    await this.remove(old.hash);
    await rm(path, { force: true });
    return undefined;
  }

  /** Writes the blob in today's format, and returns its hash. A plain body stays in place, so this can be repeated. */
  async #rewrite(name: BlobName, from: FileHandle, to: FileHandle): Promise<BlobHash> {
    const cipher = name.encrypted ? new ChunkCipher(this.#key) : undefined;
    const chunks: BlobHash[] = [];
    for await (const chunk of this.#chunks(from, name)) {
      const index = chunks.push(chunkHashOf(chunk)) - 1;
      if (cipher) await writeExactly(to, chunkPosition(index, true), cipher.encrypt(index, chunk));
    }
    const hash = blobHashOf(name.size, chunks);
    const { header, table } = encodeFrame({ hash, size: name.size, chunks }, cipher?.salt);
    await writeExactly(to, tablePosition(name), table);
    await to.truncate(fileBytes(name));
    await writeExactly(to, 0, header);
    await to.datasync();
    return hash;
  }

  async #commit({ old, hash, path }: Converted): Promise<void> {
    const name = { ...old, hash };
    if (path !== this.#files.path(name)) {
      await this.#files.commit(path, name);
      await this.#files.sync(name);
    }
    this.#names.set(hash, name);
    if (hash !== old.hash) await this.remove(old.hash);
  }

  /** Yields the body of an old file in today's chunks. Throws `CONTENT_MISMATCH` at the end if it is damaged. */
  async *#chunks(file: FileHandle, { hash, size, encrypted }: BlobName): AsyncGenerator<Buffer> {
    const salt = encrypted && (await readExactly(file, SALT_OF_BLOB_1.position, SALT_OF_BLOB_1.length));
    const cipher = salt ? new ChunkCipher(this.#key, salt) : undefined;
    const whole = createHash('sha256');
    let pieces: Buffer[] = [];
    let done = 0;
    for (const [index, { position, length }] of chunksOfBlob1(size, encrypted).entries()) {
      const stored = await readExactly(file, position, length);
      const piece = cipher?.decrypt(index, stored) ?? stored;
      whole.update(piece);
      pieces.push(piece);
      done += piece.length;
      if (done % CHUNK_BYTES !== 0 && done < size) continue;
      yield Buffer.concat(pieces);
      pieces = [];
    }
    if (whole.digest('hex') !== hash) throw new PresageError('CONTENT_MISMATCH', undefined, { hash });
  }
}

const sizeOf = (names: readonly BlobName[]): number => names.reduce((sum, { size }) => sum + size, 0);

async function withFile<T>(path: string, flags: string, use: (file: FileHandle) => Promise<T>): Promise<T> {
  await using file = await open(path, flags, 0o600);
  return await use(file);
}

/** Returns undefined if a file is missing or damaged. Other errors, such as missing permissions, must cost no data. */
async function unlessLost<T>(read: () => Promise<T>): Promise<T | undefined> {
  try {
    return await read();
  } catch (error) {
    const { code, syscall } = error as NodeJS.ErrnoException;
    const isUnreadable = code === 'ENOENT' || (code === 'EIO' && syscall === 'read');
    if (isUnreadable || codeOf(error) === 'CONTENT_MISMATCH') return undefined;
    throw error;
  }
}
