import { randomBytes } from 'node:crypto';
import { rm } from 'node:fs/promises';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { BlobHash } from '../../../protocol/core/ids.ts';
import {
  type BlobAssembler,
  type Blobs,
  type BlobWriter,
  CHUNK_BYTES,
  type Follower,
  type Manifest,
  type StoreOptions,
  type Tier,
} from '../../../protocol/core/ports/blobs.ts';
import { bytesOf, type Extent, type FileStamp, type Piece } from '../../../protocol/core/ports/extents.ts';
import type { Log } from '../../../protocol/core/ports/log.ts';
import type { Metrics } from '../../../protocol/core/ports/metrics.ts';
import type { Random } from '../../../protocol/core/ports/random.ts';
import { preparePageCache } from '../../platform/page-cache.ts';
import { checkManifest, FINISHED } from './assembler.ts';
import { ChunkCipher } from './cipher.ts';
import { BlobFiles, diskError } from './files.ts';
import { type BlobFrame, type BlobName, fileBytes } from './format.ts';
import { MemoryTier } from './memory-tier.ts';
import { BlobPartials } from './partials.ts';
import { BlobReader, piecesOf } from './reader.ts';
import { BlobSpace, type FreeSpace } from './space.ts';
import { Spool } from './spool.ts';

/** Age at which an unused partial blob is deleted at startup. */
const PARTIAL_AGE_MS = 24 * 60 * 60 * 1000;

export interface BlobOptions {
  /** Directory of the blobs, created if necessary. The lock of the data directory keeps other processes out. */
  readonly directory: string;
  /** Bytes on disk, headers and unfinished blobs included. */
  readonly budgetBytes: number;
  /** Bytes of the memory tier. */
  readonly memoryBytes: number;
  /** Maximum size of a blob. Writing a larger one throws `CONTENT_TOO_LARGE`. */
  readonly maxObjectBytes: number;
  /** Key for encrypted blobs. The default is a random key, which makes them unreadable after a restart. */
  readonly encryptionKey?: Uint8Array;
}

export interface BlobDependencies {
  readonly log: Log;
  readonly metrics: Metrics;
  readonly random: Random;
  /** Called before a write fails for lack of space, so that the owner may delete blobs. */
  readonly freeSpace?: FreeSpace;
  /** Bytes of the budget that are used for other things than blobs. */
  readonly usedElsewhere?: () => number;
  /** Returns the utility by which blobs are evicted from memory. By default, all are equal. */
  readonly utilityOf?: (hash: BlobHash) => number;
  /** Called after a damaged or missing blob was removed from the index. */
  readonly lost?: (hash: BlobHash) => void;
}

/**
 * Opens the blob store. Blobs are stored by hash and verified chunk by chunk when they come from the disk. The
 * index is rebuilt from a listing of the directory.
 *
 * @example
 * const blobs = await openBlobs({ directory, budgetBytes: 10e9, memoryBytes: 256e6, maxObjectBytes: 1e9 }, deps);
 * const hash = await blobs.put(bytes);
 * for await (const piece of blobs.read(hash)) response.write(piece);
 */
export async function openBlobs(options: BlobOptions, deps: BlobDependencies): Promise<Blobs> {
  await preparePageCache();
  try {
    const files = await BlobFiles.open(options.directory);
    const partials = await files.sweep(Date.now(), PARTIAL_AGE_MS);
    return new FileBlobs(options, deps, files, await files.list(), partials);
  } catch (error) {
    throw diskError(error, `opening the blob store in ${options.directory}`);
  }
}

class FileBlobs implements Blobs {
  readonly #options: BlobOptions;
  readonly #deps: BlobDependencies;
  readonly #files: BlobFiles;
  readonly #space: BlobSpace;
  readonly #index = new Map<BlobHash, BlobName>();
  readonly #memory: MemoryTier;
  readonly #reader: BlobReader;
  readonly #partials: BlobPartials;
  readonly #encryptionKey: Uint8Array;
  /** The last queued file operation of each blob. Operations on one blob run in order. */
  readonly #operations = new Map<BlobHash, Promise<void>>();
  /** The blobs whose write is being committed. */
  readonly #committing = new Set<BlobHash>();
  #closed = false;

  constructor(
    options: BlobOptions,
    deps: BlobDependencies,
    files: BlobFiles,
    found: readonly BlobName[],
    partials: Map<BlobHash, number>,
  ) {
    this.#options = options;
    this.#deps = deps;
    this.#files = files;
    this.#encryptionKey = options.encryptionKey ?? randomBytes(32);
    this.#space = new BlobSpace(options.budgetBytes, (bytes) => this.#freeSpace(bytes), deps.usedElsewhere);
    this.#memory = new MemoryTier(options.memoryBytes, deps.random, deps.utilityOf);
    this.#reader = new BlobReader({
      files,
      memory: this.#memory,
      encryptionKey: this.#encryptionKey,
      isListed: (name) => this.#index.get(name.hash) === name && !this.#closed,
      lose: (name, code) => this.#lose(name, code),
    });
    for (const name of found) {
      this.#index.set(name.hash, name);
      this.#space.add(fileBytes(name));
    }
    this.#partials = new BlobPartials(files, this.#space, partials);
    this.#report();
  }

  has(hash: BlobHash): boolean {
    return this.#index.has(hash);
  }

  size(hash: BlobHash): number | undefined {
    return this.#index.get(hash)?.size;
  }

  peek(hash: BlobHash): Uint8Array | undefined {
    return this.#memory.get(hash);
  }

  read(hash: BlobHash, start?: number, end?: number): AsyncIterable<Uint8Array> {
    return bytesOf(this.#read(hash, false, start, end));
  }

  pieces(hash: BlobHash, start?: number, end?: number): AsyncIterable<Piece> {
    const entry = this.#index.get(hash);
    return entry
      ? this.#reader.read(entry, start ?? 0, end ?? entry.size, true)
      : this.#read(hash, true, start, end);
  }

  extent(hash: BlobHash, start = 0, end = Number.POSITIVE_INFINITY): Extent | undefined {
    const entry = this.#index.get(hash);
    return entry && this.#reader.extent(entry, start, Math.min(end, entry.size));
  }

  async *#read(
    hash: BlobHash,
    allowsExtents: boolean,
    start = 0,
    end = Number.POSITIVE_INFINITY,
  ): AsyncGenerator<Piece> {
    let at = start;
    while (at < end && !this.#index.has(hash)) {
      const index = Math.floor(at / CHUNK_BYTES);
      const base = index * CHUNK_BYTES;
      const chunk = await this.#partials.chunk(hash, index, allowsExtents);
      if (!chunk) break;
      if (chunk instanceof Uint8Array) yield* piecesOf(chunk, base, at, end);
      else
        try {
          if (at < base + chunk.length) yield chunk.subarray(at - base, end - base);
        } finally {
          chunk.file.release();
        }
      at = base + chunk.length;
      if (chunk.length < CHUNK_BYTES) return;
    }
    if (at < end) yield* this.#reader.read(this.#entry(hash), at, end, allowsExtents);
  }

  async chunkHashes(hash: BlobHash): Promise<readonly BlobHash[]> {
    return this.#reader.chunkHashes(this.#entry(hash));
  }

  async put(bytes: Uint8Array, options?: StoreOptions): Promise<BlobHash> {
    const writer = this.create(options);
    try {
      await writer.write(bytes);
      return (await writer.finish()).hash;
    } catch (error) {
      await writer.abort();
      throw error;
    }
  }

  create(options?: StoreOptions, follower?: Follower): BlobWriter {
    this.#assertOpen();
    const { uint32 } = this.#deps.random;
    const path = this.#files.temp(`${uint32().toString(36)}-${uint32().toString(36)}`);
    const cipher = options?.encrypted ? new ChunkCipher(this.#encryptionKey) : undefined;
    return new Spool({ ...this.#host(), path, cipher }, follower);
  }

  async resume(manifest: Manifest, options?: StoreOptions): Promise<BlobAssembler> {
    this.#assertOpen();
    checkManifest(manifest, this.#options.maxObjectBytes);
    if (this.#index.has(manifest.hash)) {
      if (options?.encrypted) await this.encrypt(manifest.hash);
      return FINISHED;
    }
    const cipherOf = options?.encrypted
      ? (salt?: Buffer) => new ChunkCipher(this.#encryptionKey, salt)
      : undefined;
    const assembler = await this.#partials.open(manifest, { ...this.#host(), cipherOf });
    if (!options?.encrypted) return assembler;
    // The assembler may be shared with a caller that started it without encryption.
    return { ...assembler, finish: () => assembler.finish().then(() => this.encrypt(manifest.hash)) };
  }

  async encrypt(hash: BlobHash): Promise<void> {
    if (this.#entry(hash).encrypted) return;
    const writer = this.create({ encrypted: true });
    try {
      for await (const piece of this.read(hash)) await writer.write(piece);
      await writer.finish();
    } catch (error) {
      await writer.abort();
      throw error;
    }
  }

  async delete(hash: BlobHash): Promise<void> {
    // The write counts as the later operation, because its caller is about to refer to the blob.
    if (this.#committing.has(hash)) return;
    const entry = this.#forget(hash);
    if (!entry) return;
    await this.#serialized(hash, () => this.#files.remove(entry));
    this.#space.release(fileBytes(entry));
    this.#report();
  }

  usage() {
    return {
      contents: this.#index.size,
      diskBytes: this.#space.used,
      memoryBytes: this.#memory.usedBytes,
    };
  }

  *list(): Generator<{ hash: BlobHash; size: number; tier: Tier }> {
    for (const [hash, { size }] of this.#index)
      yield { hash, size, tier: this.#memory.get(hash) ? 'memory' : 'disk' };
  }

  async close(): Promise<void> {
    this.#closed = true;
    await this.#partials.close();
    await Promise.all(this.#operations.values());
    this.#reader.close();
  }

  #host() {
    return {
      space: this.#space,
      maxObjectBytes: this.#options.maxObjectBytes,
      commit: (frame: BlobFrame, from: string, reserved: number, sealed: FileStamp) =>
        this.#serialized(frame.hash, () => {
          this.#committing.add(frame.hash);
          return this.#commit(frame, from, reserved, sealed).finally(() =>
            this.#committing.delete(frame.hash),
          );
        }),
    };
  }

  async #commit(frame: BlobFrame, from: string, reserved: number, sealed: FileStamp): Promise<void> {
    const { hash, size } = frame;
    const name = { hash, size, encrypted: frame.salt !== undefined };
    const before = this.#index.get(hash);
    if (before && (before.encrypted || !name.encrypted)) {
      await rm(from, { force: true });
      this.#space.release(reserved);
      return;
    }
    await this.#files.commit(from, name);
    this.#index.set(hash, name);
    if (before) this.#reader.forget(before);
    await this.#reader.written(name, frame, sealed.mtimeMs);
    if (before) {
      await this.#files.remove(before);
      this.#space.release(fileBytes(before));
    }
    this.#report();
  }

  /** Deletes idle partial blobs first, and evicts complete ones only if that is not enough. */
  async #freeSpace(bytes: number): Promise<void> {
    const before = this.#space.used;
    const lacking = () => bytes - (before - this.#space.used);
    await this.#partials.freeSpace(lacking);
    if (lacking() > 0) await this.#deps.freeSpace?.(lacking());
  }

  /** Removes a blob from the index immediately. A damaged file is quarantined. */
  async #lose(entry: BlobName, code: 'CONTENT_MISMATCH' | 'CONTENT_MISSING'): Promise<void> {
    const { hash } = entry;
    if (this.#index.get(hash) !== entry) return;
    this.#forget(hash);
    this.#space.release(fileBytes(entry));
    this.#deps.metrics.count('blobs_lost_total', { code });
    this.#deps.log.warn('blob is damaged or missing', { hash, code });
    this.#report();
    this.#deps.lost?.(hash);
    if (code === 'CONTENT_MISMATCH') await this.#serialized(hash, () => this.#files.quarantine(entry));
  }

  #forget(hash: BlobHash): BlobName | undefined {
    const entry = this.#index.get(hash);
    this.#index.delete(hash);
    this.#memory.delete(hash);
    if (entry) this.#reader.forget(entry);
    return entry;
  }

  #serialized(hash: BlobHash, work: () => Promise<void>): Promise<void> {
    const turn = (this.#operations.get(hash) ?? Promise.resolve()).then(work);
    const settled = turn.catch(() => undefined);
    this.#operations.set(hash, settled);
    void settled.then(() => {
      if (this.#operations.get(hash) === settled) this.#operations.delete(hash);
    });
    return turn;
  }

  #entry(hash: BlobHash): BlobName {
    const entry = this.#index.get(hash);
    if (!entry) throw new PresageError('CONTENT_MISSING', undefined, { hash });
    return entry;
  }

  #assertOpen(): void {
    if (this.#closed) throw new PresageError('CANCELLED', 'the blob store is closed');
  }

  #report(): void {
    this.#deps.metrics.gauge('blobs_contents', this.#index.size);
    this.#deps.metrics.gauge('blobs_disk_bytes', this.#space.used);
    this.#deps.metrics.gauge('blobs_memory_bytes', this.#memory.usedBytes);
  }
}
