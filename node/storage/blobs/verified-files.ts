import { close, closeSync, open } from 'node:fs';
import { promisify } from 'node:util';
import { CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';
import { tagOf } from '../../../protocol/core/ports/entries.ts';
import { Extent, type FileStamp } from '../../../protocol/core/ports/extents.ts';
import { openFilesLimit } from '../../config/files-limit.ts';
import { OpenFile, stampOf } from '../../platform/open-file.ts';
import { isCached, openIfCached } from '../../platform/page-cache.ts';
import type { BlobFiles } from './files.ts';
import { HEADER_BYTES, type StoredBlob } from './format.ts';

/** Maximum number of files that stay open for their next reader, and their share of the process's limit. */
const KEPT = { max: 4_096, share: 1 / 8 };
const USUAL_FILES_MAX = 1_024;
/**
 * Time after which a chunk is hashed again, real ms. Another program, such as a backup, may have brought it back from the
 * disk without our noticing.
 */
const VERIFIED_MS = 10 * 60_000;

const [openFile, closeFile] = [promisify(open), promisify(close)];

/** The chunks of a file that were found right while it had this stamp. */
interface Verified {
  readonly stamp: FileStamp;
  readonly until: number;
  readonly chunks: boolean[];
}

/** Reads and verifies the bytes at a position in the file of a blob. */
export type LoadBytes = (
  file: OpenFile,
  name: StoredBlob,
  position: number,
  length: number,
) => Promise<Uint8Array>;

/** Opens the files of blobs, and knows which of their chunks in the page cache need not be hashed again. */
export class VerifiedFiles {
  readonly #paths: readonly BlobFiles[];
  readonly #load: LoadBytes;
  readonly #keptMax: number;
  readonly #diskReads: Uint32Array;
  /** The value of a blob's counter in `#diskReads` that this thread has last seen. */
  readonly #seenReads = new WeakMap<StoredBlob, number>();
  readonly #verified = new WeakMap<StoredBlob, Verified>();
  /** The open file of a blob, for as long as anybody holds it. */
  readonly #open = new Map<StoredBlob, OpenFile>();
  /** The files that this class holds, oldest first. */
  readonly #kept = new Set<OpenFile>();

  /** `threads` is the number of those that divide one allowance of open files. */
  constructor(paths: readonly BlobFiles[], diskReads: Uint32Array, threads: number, load: LoadBytes) {
    this.#diskReads = diskReads;
    const filesMax = openFilesLimit() ?? USUAL_FILES_MAX;
    this.#keptMax = Math.min(KEPT.max, Math.floor((KEPT.share * filesMax) / threads));
    this.#paths = paths;
    this.#load = load;
  }

  /** Returns the file of a blob, which the caller must release. Throws the system's error. */
  async hold(name: StoredBlob): Promise<OpenFile> {
    this.#wasReadElsewhere(name);
    const known = this.#current(name);
    known?.hold();
    if (known) return known;
    const files = this.#paths[name.disk]!;
    const path = files.path(name);
    const fd =
      (files.calls.isHanging ? undefined : openIfCached(path)) ??
      (await files.calls.run(() => openFile(path, 'r'), closeFile));
    if (!this.#open.has(name)) return this.#adopt(name, fd);
    closeSync(fd);
    return this.hold(name);
  }

  /** Returns a part of a blob, if it is verified and needs no disk. The caller must hold its file at once. */
  extent(name: StoredBlob, start: number, end: number): Extent | undefined {
    const verified = this.#verified.get(name);
    if (!verified || performance.now() > verified.until) return undefined;
    for (let index = Math.floor(start / CHUNK_BYTES); index * CHUNK_BYTES < end; index++)
      if (!verified.chunks[index]) return undefined;
    const file = this.#current(name) ?? this.#reopen(name);
    const [position, length] = [HEADER_BYTES + start, end - start];
    if (!file || this.#verified.get(name) !== verified || !file.isReady(position, length)) return undefined;
    const isOnlyChunk = length === name.size && length <= CHUNK_BYTES;
    return new Extent(file, position, length, isOnlyChunk ? { length, hash: name.hash } : undefined);
  }

  /** Call it before a read. One from the disk may bring back other chunks too, which must then be verified again. */
  beforeRead(name: StoredBlob, file: OpenFile, position: number, length: number): void {
    if (isCached(file.fd, position, length)) return;
    const before = Atomics.add(this.#diskReads, this.#counterOf(name), 1);
    this.#seenReads.set(name, (before + 1) >>> 0);
    if (!this.#verified.get(name)?.chunks.includes(true)) return;
    file.markUnverified();
    this.#distrust(name);
  }

  /** All threads share the page cache, so what one reads from the disk ends the trust of the others. */
  #wasReadElsewhere(name: StoredBlob): boolean {
    const reads = Atomics.load(this.#diskReads, this.#counterOf(name));
    if (this.#seenReads.get(name) === reads) return false;
    this.#seenReads.set(name, reads);
    this.#distrust(name);
    return true;
  }

  #counterOf({ hash }: StoredBlob): number {
    return tagOf(hash) % this.#diskReads.length;
  }

  #distrust(name: StoredBlob): void {
    this.#open.get(name)?.markUnverified();
    this.forget(name);
  }

  /** Records that a chunk was just found right. Returns whether it can now be sent as an extent. */
  verified(name: StoredBlob, file: OpenFile, index: number): boolean {
    const known = this.#verified.get(name);
    if (!known || name.encrypted || this.#open.get(name) !== file || file.isUnverified) return false;
    if (!isCached(file.fd, HEADER_BYTES + index * CHUNK_BYTES, 1)) return false;
    const verified = performance.now() > known.until ? this.#begin(name, known.stamp) : known;
    verified.chunks[index] = true;
    this.#keep(file);
    return true;
  }

  /** Forgets what is known about a blob. Its readers keep their file. */
  forget(name: StoredBlob): void {
    const file = this.#open.get(name);
    this.#verified.delete(name);
    this.#open.delete(name);
    if (file && this.#kept.delete(file)) file.release();
  }

  /** Closes the files that nobody reads. What was verified stays so. */
  closeIdle(): void {
    for (const file of this.#kept) file.release();
    this.#kept.clear();
  }

  close(): void {
    for (const name of [...this.#open.keys()]) this.forget(name);
  }

  /** Returns the open file of a blob, unless its bytes have to be verified again. */
  #current(name: StoredBlob): OpenFile | undefined {
    const file = this.#open.get(name);
    if (!file || (!file.isUnverified && file.state() === 'same')) return file;
    this.forget(name);
    return undefined;
  }

  #reopen(name: StoredBlob): OpenFile | undefined {
    const fd = openIfCached(this.#paths[name.disk]!.path(name));
    if (fd === undefined) return undefined;
    const file = this.#adopt(name, fd);
    this.#keep(file);
    file.release();
    return file;
  }

  #adopt(name: StoredBlob, fd: number): OpenFile {
    const stamp = stampOf(fd);
    const known = this.#verified.get(name)?.stamp;
    if (!known || known.ctimeMs !== stamp.ctimeMs || known.size !== stamp.size) this.#begin(name, stamp);
    const file: OpenFile = new OpenFile(fd, {
      stamp,
      load: (position, length) => this.#load(file, name, position, length),
      wasReadElsewhere: () => this.#wasReadElsewhere(name),
      close: () => {
        // Closing a deleted file frees its blocks, which may wait for the disk.
        if (this.#open.get(name) !== file)
          return void this.#paths[name.disk]!.calls.cleanUp(() => closeFile(fd));
        this.#open.delete(name);
        if (file.isUnverified) this.#verified.delete(name);
        closeSync(fd);
      },
    });
    this.#open.set(name, file);
    return file;
  }

  #begin(name: StoredBlob, stamp: FileStamp): Verified {
    const verified = { stamp, until: performance.now() + VERIFIED_MS, chunks: [] };
    this.#verified.set(name, verified);
    return verified;
  }

  #keep(file: OpenFile): void {
    if (this.#kept.has(file)) return;
    for (const oldest of this.#kept) {
      if (this.#kept.size < this.#keptMax) break;
      this.#kept.delete(oldest);
      oldest.release();
    }
    file.hold();
    this.#kept.add(file);
  }
}
