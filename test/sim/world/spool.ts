import type { ArrivingBody, DiskSpace } from '../../../node/storage/disks/space.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import {
  type BlobWriter,
  CHUNK_BYTES,
  type Follower,
  type Manifest,
  PIECE_BYTES,
} from '../../../protocol/core/ports/blobs.ts';
import { Extent, type ExtentFile } from '../../../protocol/core/ports/extents.ts';

export interface SpoolDisk {
  readonly maxObjectBytes: number;
  readonly space: DiskSpace;
  readonly arriving: ArrivingBody | undefined;
  /** Counts a file that is opened or closed. */
  opened(change: 1 | -1): void;
  /** Resolves after the duration of a write. */
  write(): Promise<void>;
  store(bytes: Uint8Array): Promise<Manifest>;
}

const unfilled = (length: number): Uint8Array => new Uint8Array(Buffer.allocUnsafeSlow(length).buffer);

/** A blob that is being written. As on a real disk, it takes a piece only after a while and if there is room, and readers may follow it. */
export class VirtualSpool implements BlobWriter, ExtentFile {
  readonly #disk: SpoolDisk;
  readonly #follower: Follower | undefined;
  readonly #waiting: Uint8Array[] = [];
  #bytes: Uint8Array;
  #taken = 0;
  #written = 0;
  #reserved = 0;
  #writing: Promise<void> | undefined;
  #holders = 1;
  #isClosed = false;
  #hasFailed = false;

  constructor(disk: SpoolDisk, size: number | undefined, follower: Follower | undefined) {
    this.#disk = disk;
    this.#follower = follower;
    this.#bytes = unfilled(Math.min(size ?? PIECE_BYTES, disk.maxObjectBytes));
    disk.opened(1);
  }

  get isFollowed(): boolean {
    return this.#follower !== undefined;
  }

  write(bytes: Uint8Array): Promise<void> | undefined {
    this.#taken += bytes.length;
    if (this.#taken > this.#disk.maxObjectBytes) return Promise.reject(new PresageError('CONTENT_TOO_LARGE'));
    this.#waiting.push(bytes);
    this.#writing ??= this.#writeWaiting();
    // A failure stays, for the next write or the end.
    this.#writing.catch(() => {
      this.#hasFailed = true;
    });
    return this.#hasFailed || this.#taken - this.#written > CHUNK_BYTES ? this.#writing : undefined;
  }

  async #writeWaiting(): Promise<void> {
    const { space, arriving } = this.#disk;
    await this.#disk.write();
    while (!this.#isClosed && this.#reserved < this.#taken) {
      const bytes = this.#taken - this.#reserved;
      arriving?.add(bytes);
      await space.reserve(bytes);
      this.#reserved += bytes;
    }
    this.#writing = undefined;
    if (this.#isClosed) return this.#giveBack(false);
    for (const piece of this.#waiting.splice(0)) {
      const end = this.#written + piece.length;
      if (end > this.#bytes.length) {
        const longer = unfilled(2 * end);
        longer.set(this.#bytes.subarray(0, this.#written));
        this.#bytes = longer;
      }
      this.#bytes.set(piece, this.#written);
      this.#written = end;
    }
    this.#follower?.written(new Extent(this, 0, this.#written));
  }

  async finish(): Promise<Manifest> {
    try {
      await this.#writing;
      this.#giveBack(true);
      return await this.#disk.store(this.#bytes.subarray(0, this.#written));
    } finally {
      await this.abort();
    }
  }

  async abort(): Promise<void> {
    if (!this.#isClosed) this.release();
    this.#isClosed = true;
    this.#giveBack(false);
  }

  #giveBack(isKept: boolean): void {
    this.#disk.arriving?.end(isKept);
    this.#disk.space.release(this.#reserved);
    this.#reserved = 0;
  }

  hold(): void {
    this.#assertOpen();
    this.#holders += 1;
  }

  release(): void {
    this.#assertOpen();
    this.#holders -= 1;
    if (this.#holders === 0) this.#disk.opened(-1);
  }

  isReady(): boolean {
    return false;
  }

  read(): void {
    throw new Error('a simulated file is never ready');
  }

  async load(position: number, length: number): Promise<Uint8Array> {
    this.#assertOpen();
    return this.#bytes.subarray(position, position + length);
  }

  lend(): never {
    throw new Error('a simulation has no threads');
  }

  /** A real descriptor may belong to another file by now. */
  #assertOpen(): void {
    if (this.#holders === 0) throw new Error('a file is used after its last holder has released it');
  }
}
