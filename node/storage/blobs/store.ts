import { randomBytes } from 'node:crypto';
import { open, rm } from 'node:fs/promises';
import { LRUCache } from 'lru-cache';
import { PresageError } from '../../../protocol/errors.ts';
import type { BlobHash } from '../../../protocol/ids.ts';
import {
  type BlobAssembler,
  type Blobs,
  type BlobWriter,
  CHUNK_BYTES,
  chunkHashOf,
  type Manifest,
  PIECE_BYTES,
  type StoreOptions,
  type Tier,
} from '../../../protocol/ports/blobs.ts';
import type { Log } from '../../../protocol/ports/log.ts';
import type { Metrics } from '../../../protocol/ports/metrics.ts';
import type { Random } from '../../../protocol/ports/random.ts';
import { checkManifest, FINISHED } from './assembler.ts';
import { ChunkCipher } from './cipher.ts';
import { BlobFiles, diskError, frameOf, readExactly } from './files.ts';
import {
  type BlobName,
  chunkPosition,
  type Frame,
  fileBytes,
  HEADER_BYTES,
  storedLength,
  tablePosition,
} from './format.ts';
import { MemoryTier } from './memory-tier.ts';
import { BlobPartials } from './partials.ts';
import { readPart } from './read-part.ts';
import { BlobSpace, type FreeSpace } from './space.ts';
import { StreamWriter } from './writer.ts';

/** Maximum number of chunk hashes cached for all blobs, 64 hex digits each. */
const MANIFEST_CHUNKS_MAX = 65_536;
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
  /** Returns the worth by which blobs are evicted from memory. By default, all are equal. */
  readonly worthOf?: (hash: BlobHash) => number;
  /** Called after a damaged or missing blob was removed from the index. */
  readonly lost?: (hash: BlobHash) => void;
}

interface Entry extends BlobName {
  /** Number of complete reads from disk. A blob above `PIECE_BYTES` is cached in memory on its second read. */
  reads: number;
}

/**
 * Opens the blob store. Blobs are stored by hash and verified chunk by chunk on every read from disk. Popular ones are
 * cached in memory. The index is rebuilt from a listing of the directory.
 *
 * @example
 * const blobs = await openBlobs({ directory, budgetBytes: 10e9, memoryBytes: 256e6, maxObjectBytes: 1e9 }, deps);
 * const hash = await blobs.put(bytes);
 * for await (const piece of blobs.read(hash)) response.write(piece);
 */
export async function openBlobs(options: BlobOptions, deps: BlobDependencies): Promise<Blobs> {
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
  readonly #index = new Map<BlobHash, Entry>();
  readonly #memory: MemoryTier;
  readonly #frames: LRUCache<BlobHash, Frame>;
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
    this.#memory = new MemoryTier(options.memoryBytes, deps.random, deps.worthOf);
    this.#frames = new LRUCache({
      maxSize: MANIFEST_CHUNKS_MAX,
      sizeCalculation: (frame) => frame.chunks.length + 1,
    });
    for (const name of found) {
      this.#index.set(name.hash, { ...name, reads: 0 });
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

  async *read(hash: BlobHash, start = 0, end = Number.POSITIVE_INFINITY): AsyncGenerator<Uint8Array> {
    let at = start;
    while (at < end && !this.#index.has(hash)) {
      const index = Math.floor(at / CHUNK_BYTES);
      const chunk = await this.#partials.chunk(hash, index);
      if (!chunk) break;
      yield* piecesOf(chunk, index * CHUNK_BYTES, at, end);
      at = index * CHUNK_BYTES + chunk.length;
      if (chunk.length < CHUNK_BYTES) return;
    }
    if (at < end) yield* this.#readStored(hash, at, end);
  }

  async *#readStored(hash: BlobHash, start: number, end: number): AsyncGenerator<Uint8Array> {
    const entry = this.#entry(hash);
    const last = Math.min(end, entry.size);
    const held = this.#memory.get(hash);
    if (held) {
      yield* piecesOf(held, 0, start, last);
      return;
    }
    if (entry.size <= PIECE_BYTES && entry.size > 0) {
      yield* piecesOf(await this.#readShort(entry), 0, start, last);
      return;
    }
    const whole = start <= 0 && last === entry.size;
    const keep = whole && this.#mayKeep(entry) ? ([] as Buffer[]) : undefined;
    const file = await this.#open(entry);
    try {
      const { chunks, salt } = await this.#frame(file, entry);
      const cipher = salt && new ChunkCipher(this.#encryptionKey, salt);
      for (let index = Math.floor(start / CHUNK_BYTES); index * CHUNK_BYTES < last; index++) {
        const position = chunkPosition(index, entry.encrypted);
        const stored = await readExactly(file, position, storedLength(entry, index));
        const chunk = cipher?.decrypt(index, stored) ?? stored;
        if (chunkHashOf(chunk) !== chunks[index])
          throw new PresageError('CONTENT_MISMATCH', `chunk ${index} of ${hash} is damaged`, { hash, index });
        keep?.push(chunk);
        yield* piecesOf(chunk, index * CHUNK_BYTES, start, last);
      }
      if (keep && this.#index.has(hash)) this.#cache(hash, keep);
    } catch (error) {
      throw await this.#failed(hash, error);
    } finally {
      await file.close();
    }
  }

  /** Reads a blob of one piece with its frame, because each call of the thread pool costs more than these bytes. */
  async #readShort(entry: Entry): Promise<Buffer> {
    const { hash } = entry;
    const file = await readPart(this.#files.path(entry), 0, fileBytes(entry)).catch((error) => {
      throw this.#unreadable(entry, error);
    });
    try {
      const { salt } = frameOf(file.subarray(0, HEADER_BYTES), file.subarray(tablePosition(entry)), entry);
      const stored = file.subarray(HEADER_BYTES, tablePosition(entry));
      const bytes = salt ? new ChunkCipher(this.#encryptionKey, salt).decrypt(0, stored) : stored;
      if (chunkHashOf(bytes) !== hash)
        throw new PresageError('CONTENT_MISMATCH', `chunk 0 of ${hash} is damaged`, { hash, index: 0 });
      if (this.#index.has(hash)) this.#memory.offer(hash, bytes);
      return bytes;
    } catch (error) {
      throw await this.#failed(hash, error);
    }
  }

  async chunkHashes(hash: BlobHash): Promise<readonly BlobHash[]> {
    const entry = this.#entry(hash);
    const known = this.#frames.get(hash);
    if (known) return known.chunks;
    const file = await this.#open(entry);
    try {
      return (await this.#frame(file, entry)).chunks;
    } catch (error) {
      throw await this.#failed(hash, error);
    } finally {
      await file.close();
    }
  }

  async put(bytes: Uint8Array, options?: StoreOptions): Promise<BlobHash> {
    const writer = await this.create(options);
    try {
      await writer.write(bytes);
      return (await writer.finish()).hash;
    } catch (error) {
      await writer.abort();
      throw error;
    }
  }

  async create(options?: StoreOptions): Promise<BlobWriter> {
    this.#assertOpen();
    const { uint32 } = this.#deps.random;
    const path = this.#files.temp(`${uint32().toString(36)}-${uint32().toString(36)}`);
    const cipher = options?.encrypted ? new ChunkCipher(this.#encryptionKey) : undefined;
    return new StreamWriter({ ...this.#host(), path, cipher });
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
    const writer = await this.create({ encrypted: true });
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
  }

  #host() {
    return {
      space: this.#space,
      maxObjectBytes: this.#options.maxObjectBytes,
      commit: (frame: Frame, from: string, reserved: number, whole: Buffer | undefined) =>
        this.#serialized(frame.hash, () => {
          this.#committing.add(frame.hash);
          return this.#commit(frame, from, reserved, whole).finally(() =>
            this.#committing.delete(frame.hash),
          );
        }),
    };
  }

  async #commit(frame: Frame, from: string, reserved: number, whole: Buffer | undefined): Promise<void> {
    const { hash, size } = frame;
    const name = { hash, size, encrypted: frame.salt !== undefined };
    const before = this.#index.get(hash);
    if (before && (before.encrypted || !name.encrypted)) {
      await rm(from, { force: true });
      this.#space.release(reserved);
      return;
    }
    await this.#files.commit(from, name);
    this.#index.set(hash, { ...name, reads: 0 });
    this.#frames.set(hash, frame);
    if (whole) this.#memory.add(hash, whole);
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

  #mayKeep(entry: Entry): boolean {
    entry.reads++;
    return this.#memory.accepts(entry.size) && entry.reads > 1;
  }

  #cache(hash: BlobHash, pieces: readonly Uint8Array[]): void {
    const only = pieces.length === 1 ? pieces[0] : undefined;
    const bytes = only instanceof Buffer ? only : Buffer.concat(pieces);
    this.#memory.add(hash, bytes);
  }

  async #frame(file: Awaited<ReturnType<typeof open>>, entry: Entry): Promise<Frame> {
    const known = this.#frames.get(entry.hash);
    // A reader may still have the plain file open that was encrypted a moment ago.
    if (known && (known.salt !== undefined) === entry.encrypted) return known;
    const frame = await this.#files.frame(file, entry);
    if (this.#index.get(entry.hash) === entry) this.#frames.set(entry.hash, frame);
    return frame;
  }

  async #open(entry: Entry) {
    try {
      return await open(this.#files.path(entry), 'r');
    } catch (error) {
      throw this.#unreadable(entry, error);
    }
  }

  #unreadable(entry: Entry, error: unknown): PresageError {
    const { hash } = entry;
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') return diskError(error, 'opening a blob');
    if (this.#index.get(hash) === entry) this.#lose(hash, 'CONTENT_MISSING');
    return new PresageError('CONTENT_MISSING', `blob ${hash} has no file`, { hash }, error);
  }

  /** Handles a read error. A damaged blob is removed from the index immediately, and its file is quarantined. */
  async #failed(hash: BlobHash, error: unknown): Promise<PresageError> {
    const failure = diskError(error, 'reading a blob');
    const entry = failure.code === 'CONTENT_MISMATCH' ? this.#lose(hash, failure.code) : undefined;
    if (entry) await this.#serialized(hash, () => this.#files.quarantine(entry));
    return failure;
  }

  #lose(hash: BlobHash, code: 'CONTENT_MISMATCH' | 'CONTENT_MISSING'): Entry | undefined {
    const entry = this.#forget(hash);
    if (!entry) return undefined;
    this.#space.release(fileBytes(entry));
    this.#deps.metrics.count('blobs_lost_total', { code });
    this.#deps.log.warn('blob is damaged or missing', { hash, code });
    this.#report();
    this.#deps.lost?.(hash);
    return entry;
  }

  #forget(hash: BlobHash): Entry | undefined {
    const entry = this.#index.get(hash);
    this.#index.delete(hash);
    this.#memory.delete(hash);
    this.#frames.delete(hash);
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

  #entry(hash: BlobHash): Entry {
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

/** Yields the part of `chunk` between the blob offsets `start` and `end`. `base` is the offset of the chunk. */
function* piecesOf(chunk: Buffer, base: number, start: number, end: number): Generator<Uint8Array> {
  const last = Math.min(chunk.length, end - base);
  for (let at = Math.max(0, start - base); at < last; at += PIECE_BYTES)
    yield chunk.subarray(at, Math.min(at + PIECE_BYTES, last));
}
