import { close, open, read, writev } from 'node:fs';
import { rm } from 'node:fs/promises';
import { promisify } from 'node:util';
import { PresageError } from '../../../protocol/core/errors.ts';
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
import type { DiskCalls } from '../disks/calls.ts';
import type { ArrivingBody, DiskSpace } from '../disks/space.ts';
import type { ChunkCipher, Sealing } from './cipher.ts';
import { diskError, withFolder } from './files.ts';
import { type BlobFrame, encodeFrame, fileBytes, HEADER_BYTES } from './format.ts';
import type { Hasher } from './hashing/chunk-hasher.ts';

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
  /** Bytes of the body that were taken, and that are written and hashed. */
  #size = 0;
  #written = 0;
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
    if (this.#isClosed) return Promise.reject(new PresageError('INTERNAL', 'write to a finished blob'));
    if (this.#size + bytes.length > limit)
      this.#failure ??= new PresageError('CONTENT_TOO_LARGE', undefined, { limit });
    if (this.#failure) return Promise.reject(this.#failure);
    for (let at = 0; at < bytes.length; ) {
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
      if (this.#failure) throw this.#failure;
      const { cipher, path } = this.#host;
      const last = this.#stored(this.#waiting);
      const hadNothing = this.#written === 0;
      if (this.#waiting.length > 0) await this.#count(this.#waiting.splice(0));
      this.#host.hasher.end?.();
      const chunks = this.#size % CHUNK_BYTES > 0 ? [...this.#chunks, this.#rest] : this.#chunks;
      const manifest = { hash: blobHashOf(this.#size, chunks), size: this.#size, chunks };
      const { header, table } = encodeFrame(manifest, cipher?.salt);
      const rest = [...last, ...(this.#sealing?.end() ?? []), table];
      const file = this.#file ?? (await this.#open());
      await this.#reserve(this.#size);
      // The file must stay open until both calls have returned.
      const results = await Promise.allSettled(
        hadNothing
          ? [this.#put(file.fd, [header, ...rest], 0)]
          : [this.#put(file.fd, rest, this.#position), this.#put(file.fd, [header], 0)],
      );
      for (const result of results) if (result.status === 'rejected') throw result.reason;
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
    await this.#discard();
  }

  async #writeWaiting(): Promise<void> {
    try {
      const file = await (this.#file ?? this.#open());
      while (this.#waiting.length > 0 && !this.#failure && !this.#endsInOneWrite) {
        const pieces = this.#waiting;
        this.#waiting = [];
        const stored = this.#stored(pieces);
        const length = totalLength(stored);
        await this.#reserve(this.#written + totalLength(pieces));
        await this.#count(pieces, this.#put(file.fd, stored, this.#position));
        this.#position += length;
        if (!this.#failure) this.#follower?.written(this.#extentOf(file));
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

  #extentOf(file: OpenFile): Extent {
    const length = this.#written;
    const digest = length <= CHUNK_BYTES ? { length, hash: this.#chunks[0] ?? this.#rest } : undefined;
    return new Extent(file, HEADER_BYTES, length, digest);
  }

  /** Hashes pieces while they are being written. */
  async #count(pieces: readonly Uint8Array[], writing?: Promise<void>): Promise<void> {
    // The file must stay open until its write has returned.
    const [hashed, written] = await Promise.allSettled([this.#host.hasher.add(pieces), writing]);
    if (written.status === 'rejected') throw written.reason;
    if (hashed.status === 'rejected') throw hashed.reason;
    this.#chunks.push(...hashed.value.chunks);
    this.#rest = hashed.value.rest;
    this.#written += totalLength(pieces);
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

  /** Writes all bytes. If the disk is full, frees space and tries once more. */
  async #put(fd: number, pieces: readonly Uint8Array[], position: number): Promise<void> {
    const length = totalLength(pieces);
    let hasFreed = false;
    // On a nearly full disk, a write can be partial, and only the next one reports the error.
    for (let done = 0; done < length; )
      try {
        const rest = done === 0 ? pieces : [Buffer.concat(pieces).subarray(done)];
        done += (await this.#host.calls.run(() => writeFile(fd, rest, position + done))).bytesWritten;
      } catch (error) {
        if (hasFreed || diskError(error, '').code !== 'STORE_FULL') throw error;
        hasFreed = true;
        await this.#host.space.free(Math.max(length, CHUNK_BYTES));
      }
  }

  async #open(): Promise<OpenFile> {
    const { path, calls } = this.#host;
    const fd = await calls.run(
      () => withFolder(path, () => openFile(path, 'wx+', 0o600)),
      (late) => closeFile(late).then(() => rm(path)),
    );
    this.#file = new OpenFile(fd, {
      load: (position, length) => this.#load(fd, position - HEADER_BYTES, length),
      close: () => void calls.cleanUp(() => closeFile(fd)),
    });
    return this.#file;
  }

  /** Reads bytes that have left the page cache, and compares their chunk with what was written. */
  async #load(fd: number, start: number, length: number): Promise<Uint8Array> {
    const index = Math.floor(start / CHUNK_BYTES);
    const base = index * CHUNK_BYTES;
    const expected = this.#chunks[index] ?? this.#rest;
    const chunk = Buffer.allocUnsafeSlow(Math.min(CHUNK_BYTES, this.#written - base));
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
