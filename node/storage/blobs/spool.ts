import { close, open, read, writev } from 'node:fs';
import { rm } from 'node:fs/promises';
import { promisify } from 'node:util';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { BlobHash } from '../../../protocol/core/ids.ts';
import {
  type BlobWriter,
  blobHashOf,
  CHUNK_BYTES,
  chunkHashOf,
  type Follower,
  type Manifest,
} from '../../../protocol/core/ports/blobs.ts';
import { Extent, type FileStamp } from '../../../protocol/core/ports/extents.ts';
import { totalLength } from '../../../protocol/core/total-length.ts';
import { OpenFile } from '../../platform/open-file.ts';
import { retain } from '../../platform/piece-pool.ts';
import type { DiskCalls } from '../disks/calls.ts';
import type { ArrivingBody, DiskSpace } from '../disks/space.ts';
import type { ChunkCipher, Sealing } from './cipher.ts';
import { diskError, withFolder } from './files.ts';
import { type BlobFrame, encodeFrame, fileBytes, HEADER_BYTES } from './format.ts';
import type { Hashed, Hasher } from './hashing/chunk-hasher.ts';

/** Bytes that may wait for the disk before the caller has to. A slice never does. */
const WAITING_BYTES_MAX = CHUNK_BYTES;

const [openFile, readFile, writeFile] = [promisify(open), promisify(read), promisify(writev)];
const closeFile = promisify(close);

/** The parts of the store that a writer uses. */
export interface WriterHost {
  readonly space: DiskSpace;
  readonly calls: DiskCalls;
  readonly maxObjectBytes: number;
  readonly path: string;
  readonly hasher: Hasher;
  /** Commits a complete file, or discards it if the blob is already stored. Takes over the reserved bytes. */
  commit(frame: BlobFrame, path: string, reserved: number, sealed: FileStamp): Promise<void>;
  /** Counts an error against the disk, and returns it. */
  failed(error: PresageError): PresageError;
  /** Undefined if the blob is not encrypted. */
  readonly cipher: ChunkCipher | undefined;
  /** See `StoreOptions.size`. */
  readonly size?: number | undefined;
  /** Set if the body may be refused, so that it does not evict too much. */
  readonly arriving?: ArrivingBody | undefined;
}

/**
 * Writes and hashes a blob in `temp/` as it arrives, and keeps none of its bytes. Only the thread pool touches the disk.
 * Pieces that arrive during one write share the next.
 */
export class Spool implements BlobWriter {
  readonly #host: WriterHost;
  readonly #follower: Follower | undefined;
  readonly #chunks: BlobHash[] = [];
  /** The hash of the bytes that are written after the last complete chunk. */
  #rest = '' as BlobHash;
  #sealing: Sealing | undefined;
  /** None of these pieces crosses the end of a chunk. */
  #waiting: Uint8Array[] = [];
  /** Bytes of the body that were taken, that are written, and that are hashed. */
  #size = 0;
  #written = 0;
  #hashed = 0;
  /** Resolves when all written bytes are hashed, or after a failure. */
  #hashing: Promise<void> | undefined;
  /** Whether the file has its header and its table. */
  #isComplete = false;
  /** The end of the file. */
  #position = HEADER_BYTES;
  #reserved = 0;
  #file: OpenFile | undefined;
  /** Resolves when no piece waits, or after a failure. */
  #writing: Promise<void> | undefined;
  #room: PromiseWithResolvers<void> | undefined;
  #failure: PresageError | undefined;
  #isClosed = false;

  constructor(host: WriterHost, follower: Follower | undefined) {
    this.#host = host;
    this.#follower = host.cipher ? undefined : follower;
  }

  get isFollowed(): boolean {
    return this.#follower !== undefined;
  }

  write(bytes: Uint8Array): Promise<void> | undefined {
    const { maxObjectBytes: limit } = this.#host;
    if (this.#isClosed || this.#size + bytes.length > (this.#host.size ?? Number.POSITIVE_INFINITY))
      return Promise.reject(new PresageError('INTERNAL', 'write to a finished blob'));
    if (this.#size + bytes.length > limit)
      this.#failure ??= new PresageError('CONTENT_TOO_LARGE', undefined, { limit });
    if (this.#failure) return Promise.reject(this.#failure);
    for (let at = 0; at < bytes.length;) {
      const part = bytes.subarray(at, at + CHUNK_BYTES - (this.#size % CHUNK_BYTES));
      this.#waiting.push(part);
      this.#size += part.length;
      at += part.length;
    }
    this.#writing ??= this.#writeWaiting();
    if (this.#size - this.#written <= WAITING_BYTES_MAX) return undefined;
    this.#room ??= Promise.withResolvers();
    return this.#room.promise;
  }

  async finish(): Promise<Manifest> {
    if (this.#isClosed) throw new PresageError('INTERNAL', 'a blob was finished twice');
    this.#isClosed = true;
    try {
      await this.#writing;
      await this.#hashing;
      if (this.#failure) throw this.#failure;
      const { cipher, path, hasher } = this.#host;
      const file = this.#file ?? (await this.#open());
      if (!this.#isComplete) await this.#hashAndWrite(file, this.#waiting.splice(0), true);
      const manifest = manifestOf(this.#size, this.#chunks, this.#rest);
      hasher.end?.();
      await this.#host.commit({ ...manifest, salt: cipher?.salt }, path, this.#reserved, file.seal());
      this.#host.arriving?.end(true);
      file.release();
      return manifest;
    } catch (error) {
      await this.#discard();
      throw this.#failure ?? this.#host.failed(diskError(error, 'storing a blob'));
    }
  }

  async abort(): Promise<void> {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#failure ??= new PresageError('CANCELLED', 'the blob was aborted');
    await this.#writing;
    await this.#hashing;
    await this.#discard();
  }

  async #writeWaiting(): Promise<void> {
    try {
      const file = await (this.#file ?? this.#open());
      while (this.#waiting.length > 0 && !this.#failure && !this.#endsInOneWrite) {
        const pieces = this.#waiting.splice(0);
        const isLast = this.#size === this.#host.size;
        const isLong = (this.#host.size ?? this.#size) > CHUNK_BYTES;
        if (this.#follower && isLong) await this.#writeAndHash(file, pieces);
        else {
          await this.#hashAndWrite(file, pieces, isLast);
          this.#announce(file);
        }
        if (this.#size - this.#written > WAITING_BYTES_MAX) continue;
        this.#room?.resolve();
        this.#room = undefined;
      }
    } catch (error) {
      this.#failure ??= this.#host.failed(diskError(error, 'writing a blob'));
    }
    this.#room?.reject(this.#failure);
    this.#room = undefined;
    if (this.#failure) this.#waiting = [];
    this.#writing = undefined;
  }

  /** Whether the remaining pieces are left to `finish`, which writes them with the table. Not if a reader or writer waits. */
  get #endsInOneWrite(): boolean {
    return this.#isClosed && !this.#follower && !this.#room;
  }

  /** The way of a long body. Once its pieces are written, nothing else needs them, so their hasher need not copy them. */
  async #writeAndHash(file: OpenFile, pieces: readonly Uint8Array[]): Promise<void> {
    const length = totalLength(pieces);
    await this.#reserve(this.#written + length);
    await this.#put(file.fd, pieces, this.#position);
    await this.#hashing;
    this.#position += length;
    this.#written += length;
    for (const piece of pieces) retain(piece);
    this.#announce(file);
    this.#hashing = Promise.resolve(this.#host.hasher.take(pieces)).then(
      (hashed) => this.#count(hashed, length),
      (error) => {
        this.#failure ??= coded(error);
      },
    );
  }

  /** The way of any other body. One call writes the last pieces with the table, and usually with the header too. */
  async #hashAndWrite(file: OpenFile, pieces: readonly Uint8Array[], isLast: boolean): Promise<void> {
    const length = totalLength(pieces);
    const size = this.#written + length;
    const stored = this.#stored(pieces);
    const hashed = length > 0 ? await this.#host.hasher.add(pieces) : { chunks: [], rest: this.#rest };
    await this.#reserve(size);
    if (isLast)
      await this.#putEnd(file.fd, stored, manifestOf(size, [...this.#chunks, ...hashed.chunks], hashed.rest));
    else await this.#put(file.fd, stored, this.#position);
    this.#position += totalLength(stored);
    this.#written = size;
    this.#count(hashed, length);
    this.#isComplete = isLast;
  }

  async #putEnd(fd: number, stored: readonly Uint8Array[], manifest: Manifest): Promise<void> {
    const { header, table } = encodeFrame(manifest, this.#host.cipher?.salt);
    const rest = [...stored, ...(this.#sealing?.end() ?? []), table];
    if (this.#position === HEADER_BYTES) return this.#put(fd, [header, ...rest], 0);
    // The file must stay open until both calls have returned.
    const results = await Promise.allSettled([
      this.#put(fd, rest, this.#position),
      this.#put(fd, [header], 0),
    ]);
    for (const result of results) if (result.status === 'rejected') throw result.reason;
  }

  #count({ chunks, rest }: Hashed, length: number): void {
    this.#chunks.push(...chunks);
    this.#rest = rest;
    this.#hashed += length;
  }

  #announce(file: OpenFile): void {
    const length = this.#written;
    const isDigested = length === this.#hashed && length <= CHUNK_BYTES;
    const digest = isDigested ? { length, hash: this.#chunks[0] ?? this.#rest } : undefined;
    if (!this.#failure) this.#follower?.written(new Extent(file, HEADER_BYTES, length, digest));
  }

  /** Returns the next pieces as the file has them. */
  #stored(pieces: readonly Uint8Array[]): Uint8Array[] {
    const { cipher } = this.#host;
    if (!cipher) return [...pieces];
    const sealed: Uint8Array[] = [];
    let at = this.#written;
    for (const piece of pieces) {
      this.#sealing ??= cipher.begin(Math.floor(at / CHUNK_BYTES));
      sealed.push(this.#sealing.add(piece));
      at += piece.length;
      if (at % CHUNK_BYTES > 0) continue;
      sealed.push(...this.#sealing.end());
      this.#sealing = undefined;
    }
    return sealed;
  }

  /** Reserves the space for a file with a body of this size. */
  async #reserve(size: number): Promise<void> {
    const bytes = fileBytes({ size, encrypted: this.#host.cipher !== undefined }) - this.#reserved;
    this.#host.arriving?.add(bytes);
    if (bytes > 0) await this.#host.space.reserve(bytes);
    this.#reserved += bytes;
  }

  /** Writes all bytes. */
  async #put(fd: number, pieces: readonly Uint8Array[], position: number): Promise<void> {
    const { space, calls } = this.#host;
    const length = totalLength(pieces);
    // On a nearly full disk, a write can be partial, and only the next one reports the error.
    for (let done = 0; done < length;) {
      const rest = done === 0 ? pieces : [Buffer.concat(pieces).subarray(done)];
      const write = () => calls.run(() => writeFile(fd, rest, position + done));
      done += (await space.withRoom(write, length)).bytesWritten;
    }
  }

  async #open(): Promise<OpenFile> {
    const { path, calls, space } = this.#host;
    const fd = await space.withRoom(() =>
      calls.run(
        () => withFolder(path, () => openFile(path, 'wx+', 0o600)),
        (late) => closeFile(late).then(() => rm(path)),
      ),
    );
    this.#file = new OpenFile(fd, {
      load: (position, length) => this.#load(fd, position - HEADER_BYTES, length),
      close: () => void calls.cleanUp(() => closeFile(fd)),
    });
    return this.#file;
  }

  /** Reads bytes that have left the page cache, and compares their chunk with what was written. */
  async #load(fd: number, start: number, length: number): Promise<Uint8Array> {
    await this.#hashing;
    if (start >= this.#hashed) throw new PresageError('CONTENT_MISSING', 'the bytes could not be hashed');
    const index = Math.floor(start / CHUNK_BYTES);
    const base = index * CHUNK_BYTES;
    const expected = this.#chunks[index] ?? this.#rest;
    const chunk = Buffer.allocUnsafeSlow(Math.min(CHUNK_BYTES, this.#hashed - base));
    const { bytesRead } = await this.#host.calls
      .run(() => readFile(fd, chunk, 0, chunk.length, HEADER_BYTES + base))
      .catch((error) => {
        throw diskError(error, 'reading a blob');
      });
    if (bytesRead === chunk.length && chunkHashOf(chunk) === expected)
      return chunk.subarray(start - base, start - base + length);
    this.#failure ??= new PresageError('STORE_IO', 'a blob was damaged while it was being written');
    throw new PresageError('CONTENT_MISMATCH', `chunk ${index} of an arriving blob is damaged`);
  }

  async #discard(): Promise<void> {
    this.#host.arriving?.end(false);
    this.#host.hasher.end?.();
    this.#host.space.release(this.#reserved);
    this.#reserved = 0;
    const { path, calls } = this.#host;
    if (this.#file) await calls.cleanUp(() => rm(path, { force: true }));
    this.#file?.release();
  }
}

/** `rest` is the hash of the bytes after the `complete` chunks. */
function manifestOf(size: number, complete: readonly BlobHash[], rest: BlobHash): Manifest {
  const chunks = size % CHUNK_BYTES > 0 ? [...complete, rest] : complete;
  return { hash: blobHashOf(size, chunks), size, chunks };
}
