import { randomBytes } from 'node:crypto';
import { rm } from 'node:fs/promises';
import type { BlobTable } from '../../../protocol/core/blob-table.ts';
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
} from '../../../protocol/core/ports/blobs.ts';
import { bytesOf, type Extent, type FileStamp, type Piece } from '../../../protocol/core/ports/extents.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { preparePageCache } from '../../platform/page-cache.ts';
import type { DiskSet } from '../disks/disk-set.ts';
import type { DiskSpace } from '../disks/space.ts';
import { checkManifest, FINISHED } from './assembler.ts';
import { ChunkCipher } from './cipher.ts';
import { BlobFiles, diskError } from './files.ts';
import { type BlobFrame, fileBytes, type StoredBlob } from './format.ts';
import { ChunkHasher } from './hashing/chunk-hasher.ts';
import { HashThreads } from './hashing/thread.ts';
import { MemoryTier } from './memory-tier.ts';
import { BlobPartials } from './partials.ts';
import { BlobReader, piecesOf } from './reader.ts';
import { Spool } from './spool.ts';

/** Age at which an unused partial blob is deleted at startup. */
const PARTIAL_AGE_MS = 24 * 60 * 60 * 1000;

export interface BlobOptions {
  readonly disks: DiskSet;
  /** Directory of the blobs on each disk, created if necessary. */
  readonly directories: readonly string[];
  /** An empty table that measures files by `fileBytes`. */
  readonly table: BlobTable;
  /** Bytes of the memory tier. */
  readonly memoryBytes: number;
  /** Maximum size of a blob. Writing a larger one throws `CONTENT_TOO_LARGE`. */
  readonly maxObjectBytes: number;
  /** Maximum number of threads that hash large bodies. The default is one. */
  readonly hashThreads?: number;
  /** Key for encrypted blobs. The default is a random key, which makes them unreadable after a restart. */
  readonly encryptionKey?: Uint8Array;
}

export interface BlobDependencies extends Pick<World, 'log' | 'metrics' | 'random'> {
  /** Returns the utility by which blobs are evicted from memory. By default, all are equal. */
  readonly utilityOf?: (hash: BlobHash) => number;
  /** Called after a damaged or missing blob was removed from the table. */
  readonly lost?: (hash: BlobHash) => void;
}

/**
 * Opens the blob store. Blobs are stored by hash and verified chunk by chunk when they come from the disk.
 *
 * @example
 * const blobs = await openBlobs({ disks, directories, table, memoryBytes: 256e6, maxObjectBytes: 1e9 }, deps);
 * const hash = await blobs.put(bytes);
 * for await (const piece of blobs.read(hash)) response.write(piece);
 */
export async function openBlobs(options: BlobOptions, deps: BlobDependencies): Promise<Blobs> {
  await preparePageCache();
  const folders = options.directories.map(async (directory, disk): Promise<Folder> => {
    if (!options.disks.working.includes(disk))
      return { files: new BlobFiles(directory), partials: new Map() };
    try {
      const files = await BlobFiles.open(directory);
      return { files, partials: await files.sweep(Date.now(), PARTIAL_AGE_MS) };
    } catch (error) {
      throw diskError(error, `opening the blob store in ${directory}`);
    }
  });
  return new FileBlobs(options, deps, await Promise.all(folders));
}

/** A directory as it was found at the start. */
interface Folder {
  readonly files: BlobFiles;
  readonly partials: Map<BlobHash, number>;
}

interface BlobDisk {
  readonly files: BlobFiles;
  readonly space: DiskSpace;
  readonly partials: BlobPartials;
}

class FileBlobs implements Blobs {
  readonly table: BlobTable;
  readonly #options: BlobOptions;
  readonly #deps: BlobDependencies;
  readonly #disks: readonly BlobDisk[];
  readonly #memory: MemoryTier;
  readonly #reader: BlobReader;
  readonly #hashing: HashThreads;
  readonly #encryptionKey: Uint8Array;
  /** The last queued file operation of each blob. Operations on one blob run in order. */
  readonly #operations = new Map<BlobHash, Promise<void>>();
  /** The blobs whose write is being committed. */
  readonly #committing = new Set<BlobHash>();
  #closed = false;

  constructor(options: BlobOptions, deps: BlobDependencies, folders: readonly Folder[]) {
    this.#options = options;
    this.#deps = deps;
    this.table = options.table;
    this.#hashing = new HashThreads(options.hashThreads ?? 1);
    this.#encryptionKey = options.encryptionKey ?? randomBytes(32);
    this.#disks = folders.map(({ files, partials: found }, disk) => {
      const space = options.disks.spaces[disk]!;
      const partials = new BlobPartials(files, space, found);
      // Complete blobs are evicted through their entries, which join later.
      space.join({
        bytes: () => this.table.bytesOn(disk),
        free: (bytes) => partials.free(bytes),
        freeInodes: () => files.removeEmptyShards(),
      });
      return { files, space, partials };
    });
    this.#memory = new MemoryTier(options.memoryBytes, deps.random, deps.utilityOf);
    this.#reader = new BlobReader({
      table: this.table,
      files: folders.map(({ files }) => files),
      memory: this.#memory,
      encryptionKey: this.#encryptionKey,
      failed: (name, error) => this.#failed(name, error),
    });
    this.#report();
  }

  has(hash: BlobHash): boolean {
    return this.table.get(hash) !== undefined;
  }

  size(hash: BlobHash): number | undefined {
    return this.table.get(hash)?.size;
  }

  peek(hash: BlobHash): Uint8Array | undefined {
    return this.#memory.get(hash);
  }

  read(hash: BlobHash, start?: number, end?: number): AsyncIterable<Uint8Array> {
    return bytesOf(this.#read(hash, false, start, end));
  }

  pieces(hash: BlobHash, start?: number, end?: number): AsyncIterable<Piece> {
    const entry = this.#reader.nameOf(hash);
    return entry
      ? this.#reader.read(entry, start ?? 0, end ?? entry.size, true)
      : this.#read(hash, true, start, end);
  }

  extent(hash: BlobHash, start = 0, end = Number.POSITIVE_INFINITY): Extent | undefined {
    const entry = this.#reader.nameOf(hash);
    return entry && this.#reader.extent(entry, start, Math.min(end, entry.size));
  }

  async *#read(
    hash: BlobHash,
    allowsExtents: boolean,
    start = 0,
    end = Number.POSITIVE_INFINITY,
  ): AsyncGenerator<Piece> {
    let at = start;
    while (at < end && !this.has(hash)) {
      const index = Math.floor(at / CHUNK_BYTES);
      const base = index * CHUNK_BYTES;
      const chunk = await this.#disks[this.#options.disks.choose(hash)]!.partials.chunk(
        hash,
        index,
        allowsExtents,
      );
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
    return this.#spool(options, follower);
  }

  #spool(options?: StoreOptions, follower?: Follower, on?: number): BlobWriter {
    this.#assertOpen();
    const { uint32 } = this.#deps.random;
    const name = `${uint32().toString(36)}-${uint32().toString(36)}`;
    const disk = on ?? this.#options.disks.choose(name);
    const path = this.#disks[disk]!.files.temp(name);
    const cipher = options?.encrypted ? new ChunkCipher(this.#encryptionKey) : undefined;
    // Only a large body has a follower.
    const hasher = follower ? this.#hashing.hasher() : new ChunkHasher();
    const host = this.#host(disk);
    const arriving = host.space.begin(options);
    return new Spool({ ...host, path, cipher, hasher, arriving, size: options?.size }, follower);
  }

  async resume(manifest: Manifest, options?: StoreOptions): Promise<BlobAssembler> {
    this.#assertOpen();
    checkManifest(manifest, this.#options.maxObjectBytes);
    if (this.has(manifest.hash)) {
      if (options?.encrypted) await this.encrypt(manifest.hash);
      return FINISHED;
    }
    const cipherOf = options?.encrypted
      ? (salt?: Buffer) => new ChunkCipher(this.#encryptionKey, salt)
      : undefined;
    const disk = this.#options.disks.choose(manifest.hash);
    const assembler = await this.#disks[disk]!.partials.open(manifest, { ...this.#host(disk), cipherOf });
    if (!options?.encrypted) return assembler;
    // The assembler may be shared with a caller that started it without encryption.
    return { ...assembler, finish: () => assembler.finish().then(() => this.encrypt(manifest.hash)) };
  }

  async encrypt(hash: BlobHash): Promise<void> {
    const { encrypted, disk } = this.#entry(hash);
    if (encrypted) return;
    const writer = this.#spool({ encrypted: true }, undefined, disk);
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
    const name = this.#forget(hash);
    if (!name) return;
    const { files, space } = this.#disks[name.disk]!;
    const bytes = fileBytes(name);
    space.add(bytes);
    await this.#serialized(hash, async () => {
      if (!(await files.remove(name))) await files.remove({ ...name, encrypted: true });
    }).finally(() => space.release(bytes));
    this.#report();
  }

  usage() {
    return {
      contents: this.table.count,
      diskBytes: this.#options.disks.working.reduce((sum, disk) => sum + this.#bytesOn(disk), 0),
      memoryBytes: this.#memory.usedBytes,
    };
  }

  #bytesOn(disk: number): number {
    return this.table.bytesOn(disk) + this.#disks[disk]!.space.reserved;
  }

  async *strays(): AsyncGenerator<readonly BlobHash[]> {
    for (const disk of this.#options.disks.working)
      for await (const names of this.#disks[disk]!.files.list()) {
        const strays: BlobHash[] = [];
        for (const name of names) {
          const known = this.table.get(name.hash);
          if (this.#closed) return;
          if (known?.disk === disk && known.encrypted === name.encrypted) continue;
          await this.#serialized(name.hash, () => this.#found({ ...name, disk }));
          if (!known) strays.push(name.hash);
        }
        this.#report();
        yield strays;
      }
  }

  /** Handles a file that the table lacks. A crash can leave a blob in both forms, or on two disks. */
  async #found(name: StoredBlob): Promise<void> {
    const { files } = this.#disks[name.disk]!;
    if (!(await files.exists(name))) return;
    const known = this.table.get(name.hash);
    if (known?.disk === name.disk && known.encrypted === name.encrypted) return;
    const other = known && { ...known, hash: name.hash };
    const hasOther = other && (await this.#disks[other.disk]!.files.exists(other));
    // The blob may have been deleted meanwhile.
    if (other && (!this.has(name.hash) || (hasOther && (other.encrypted || !name.encrypted))))
      await files.remove(name);
    else await this.#replace(hasOther ? other : undefined, name);
  }

  async close(): Promise<void> {
    this.#closed = true;
    for (const { partials } of this.#disks) await partials.close();
    await Promise.all(this.#operations.values());
    this.#reader.close();
    await this.#hashing.close();
  }

  #host(disk: number) {
    const { space, files } = this.#disks[disk]!;
    return {
      disk,
      space,
      calls: files.calls,
      failed: (error: PresageError) => {
        this.#options.disks.report(disk, error);
        return error;
      },
      maxObjectBytes: this.#options.maxObjectBytes,
      // The eviction is outside the blob's turn, because it waits for deletions, which take turns too.
      commit: (frame: BlobFrame, from: string, reserved: number, sealed: FileStamp) =>
        space.withRoom(() =>
          this.#serialized(frame.hash, () => {
            this.#committing.add(frame.hash);
            return this.#commit(frame, disk, from, reserved, sealed).finally(() =>
              this.#committing.delete(frame.hash),
            );
          }),
        ),
    };
  }

  async #commit(
    frame: BlobFrame,
    disk: number,
    from: string,
    reserved: number,
    sealed: FileStamp,
  ): Promise<void> {
    const { files, space } = this.#disks[disk]!;
    const { hash, size } = frame;
    const name = { hash, size, disk, encrypted: frame.salt !== undefined };
    const before = this.has(hash) ? await this.#present(this.#entry(hash)) : undefined;
    if (before && (before.encrypted || !name.encrypted)) {
      await files.calls.cleanUp(() => rm(from, { force: true }));
      space.release(reserved);
      return;
    }
    await files.commit(from, name);
    const replaced = this.#replace(before, name);
    space.release(reserved);
    await this.#reader.written(this.#entry(hash), frame, sealed.mtimeMs);
    await replaced;
    this.#report();
  }

  /** Returns the file that is really there. The table does not know of one that was deleted by another program. */
  async #present(name: StoredBlob): Promise<StoredBlob | undefined> {
    for (const form of [name, { ...name, encrypted: true }])
      if (await this.#disks[name.disk]!.files.exists(form).catch(() => false)) return form;
    return undefined;
  }

  /** Makes a file that of its blob at once, or throws `STORE_FULL`. An old one that stays is found by `strays`. */
  #replace(old: StoredBlob | undefined, name: StoredBlob): Promise<unknown> | undefined {
    this.table.set(name.hash, name);
    this.#reader.forget(name.hash);
    return old && this.#disks[old.disk]!.files.remove(old).catch(() => undefined);
  }

  /** Removes a blob from the table immediately, unless its disk may recover. A damaged file is quarantined. */
  async #failed(name: StoredBlob, error: PresageError): Promise<void> {
    const { hash, disk } = name;
    if (error.code.startsWith('STORE_') && !this.#options.disks.report(disk, error)) return;
    const code = error.code === 'CONTENT_MISMATCH' ? error.code : 'CONTENT_MISSING';
    this.#forget(hash);
    this.#deps.metrics.count('blobs_lost_total', { code });
    this.#deps.log.warn('blob is damaged or missing', { hash, code });
    this.#report();
    this.#deps.lost?.(hash);
    const { files } = this.#disks[disk]!;
    if (code === 'CONTENT_MISMATCH')
      await this.#serialized(hash, () => files.calls.cleanUp(() => files.quarantine(name)));
  }

  #forget(hash: BlobHash): StoredBlob | undefined {
    const file = this.table.get(hash);
    this.table.forget(this.table.rowOf(hash));
    this.#memory.delete(hash);
    this.#reader.forget(hash);
    return file && { hash, ...file };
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

  #entry(hash: BlobHash): StoredBlob {
    const entry = this.#reader.nameOf(hash);
    if (!entry) throw new PresageError('CONTENT_MISSING', undefined, { hash });
    return entry;
  }

  #assertOpen(): void {
    if (this.#closed) throw new PresageError('CANCELLED', 'the blob store is closed');
  }

  #report(): void {
    this.#deps.metrics.gauge('blobs_contents', this.table.count);
    this.#deps.metrics.gauge('blobs_disk_bytes', this.usage().diskBytes);
    this.#deps.metrics.gauge('blobs_memory_bytes', this.#memory.usedBytes);
  }
}
