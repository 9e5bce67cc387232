import { fstatSync, readvSync } from 'node:fs';
import { PresageError } from '../../protocol/core/errors.ts';
import type { ExtentFile, FileStamp, LentFile } from '../../protocol/core/ports/extents.ts';
import { isCached } from './page-cache.ts';

export interface FileOwner extends Pick<ExtentFile, 'load'> {
  /** Absent for a file that is still being written. */
  readonly stamp?: FileStamp | undefined;
  /** Set if another thread owns the file. */
  readonly markUnverified?: Uint8Array;
  /** Whether another thread may have read pages from the disk since the last call. */
  wasReadElsewhere?(): boolean;
  /** Called after the last `release`. */
  close(): void;
}

/** Returns the present stamp of an open file. Its inode is in memory, so this does not wait for the disk. */
export function stampOf(fd: number): FileStamp {
  const { ctimeMs, mtimeMs, size } = fstatSync(fd);
  return { ctimeMs, mtimeMs, size };
}

/**
 * The file behind extents. Its owner has verified their bytes in the page cache, and they stay right until the file is
 * written to or a page is read from the disk again. It starts with one hold.
 */
export class OpenFile implements ExtentFile {
  readonly #owner: FileOwner;
  #fd: number;
  #stamp: FileStamp | undefined;
  #holds = 1;
  #isUnverified = false;
  #sharedUnverified: Uint8Array | undefined;

  constructor(fd: number, owner: FileOwner) {
    this.#fd = fd;
    this.#owner = owner;
    this.#stamp = owner.stamp;
    this.#sharedUnverified = owner.markUnverified;
  }

  /** Is -1 after the last `release`, because the number may then belong to another file. */
  get fd(): number {
    return this.#fd;
  }

  /** Whether a page may have changed, or come from the disk, without being verified. All bytes must then be loaded. */
  get isUnverified(): boolean {
    return (
      this.#isUnverified ||
      (this.#sharedUnverified !== undefined && Atomics.load(this.#sharedUnverified, 0) === 1)
    );
  }

  markUnverified(): void {
    this.#isUnverified = true;
    if (this.#sharedUnverified) Atomics.store(this.#sharedUnverified, 0, 1);
  }

  /** Reports that the owner has written the last byte, so that any further write is damage. */
  seal(): FileStamp {
    this.#stamp = { ...stampOf(this.#fd), ctimeMs: undefined };
    return this.#stamp;
  }

  /** Compares the file with its stamp. A deleted one still has its bytes. A touched one may have them, as after `chmod`. */
  state(): 'same' | 'deleted' | 'touched' | 'changed' {
    const stamp = this.#stamp;
    if (!stamp) return 'same';
    const { ctimeMs, mtimeMs, size, nlink } = fstatSync(this.#fd);
    if (mtimeMs !== stamp.mtimeMs || size !== stamp.size) return 'changed';
    if (nlink === 0) return 'deleted';
    return ctimeMs === (stamp.ctimeMs ?? ctimeMs) ? 'same' : 'touched';
  }

  hold(): void {
    if (this.#holds > 0) this.#holds += 1;
  }

  release(): void {
    if (this.#holds === 0 || --this.#holds > 0) return;
    this.#fd = -1;
    this.#owner.close();
  }

  isReady(position: number, length: number): boolean {
    if (this.isUnverified) return false;
    const state = isCached(this.#fd, position, length) && this.state();
    if ((state === 'same' || state === 'deleted') && !this.#owner.wasReadElsewhere?.()) return true;
    this.markUnverified();
    return false;
  }

  read(views: readonly Uint8Array[], position: number): void {
    let missing = -readvSync(this.#fd, views, position);
    for (const { length } of views) missing += length;
    if (missing > 0) throw new PresageError('CONTENT_MISMATCH', 'a file is truncated');
    // A write changes the stamp before the bytes, so this notices one during the read too.
    if (this.state() === 'changed')
      throw new PresageError('CONTENT_MISMATCH', 'a file has changed while it was being sent');
  }

  async load(position: number, length: number): Promise<Uint8Array> {
    this.hold();
    try {
      return await this.#owner.load(position, length);
    } finally {
      this.release();
    }
  }

  lend(): LentFile {
    this.#sharedUnverified ??= new Uint8Array(new SharedArrayBuffer(1)).fill(Number(this.#isUnverified));
    return { fd: this.#fd, stamp: this.#stamp, markUnverified: this.#sharedUnverified };
  }
}
