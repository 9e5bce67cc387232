import { CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';
import type { EventLoop, Timer } from '../../platform/io.ts';
import { pooled, pooledCopy, recycle } from '../../platform/piece-pool.ts';

// The way of new bytes. A socket delivers a body in reads of a few kilobytes, and each later step costs about the same for
// a piece of any size. So the reads are joined where they arrive, and a fast body moves one chunk in each step:
//
// 1. A `Gatherer` copies the reads into a reused buffer: in the main thread for an origin, and in the transfer thread for a
//    parent (`transfer/body-links.ts`).
// 2. The main thread gives the piece to the fill (`fills/fill-writer.ts`). The thread pool writes it to the blob's file,
//    and another thread hashes it (`storage/blobs/spool.ts`). The buffer then returns to its pool.
// 3. Readers get the place in that file, an *extent* (`fills/streaming-body.ts`). The thread of a client, or the transfer
//    thread for a child, reads the bytes from the page cache into its connection.
//
// - The first bytes never wait, and no others wait longer than `GATHER_MS`.
// - A buffer is at most `GROWTH` times as large as the last piece, so a slow source takes little memory.

/** Time for which bytes in the middle of a body wait for more, real ms. */
const GATHER_MS = 20;
const GROWTH = 8;
const BUFFER_BYTES_MIN = 64 * 1024;

export interface PieceReader {
  /** Each piece starts a buffer of its own. */
  take(piece: Buffer<ArrayBuffer>): void;
  /** By default, it always is. Otherwise, the source must pause, and `resume` must follow. */
  isWaiting?(): boolean;
}

/** Joins the reads of a body of known length into pieces that do not cross the end of a chunk. */
export class Gatherer {
  readonly #end: number;
  readonly #loop: EventLoop;
  readonly #reader: PieceReader;
  /** Copies of the reads that came while the reader was busy. A paused download thus holds no large buffer. */
  readonly #held: Buffer[] = [];
  #position = 0;
  #buffer: Buffer<ArrayBuffer> | undefined;
  #filled = 0;
  #lastBytes = 0;
  #timer: Timer | undefined;

  constructor(length: number, loop: EventLoop, reader: PieceReader) {
    this.#end = length;
    this.#loop = loop;
    this.#reader = reader;
  }

  /** Returns a gatherer for bytes that another PoP has already gathered. They are split only if they arrive slowly. */
  static ofPiece(length: number, loop: EventLoop, reader: PieceReader): Gatherer {
    const gatherer = new Gatherer(length, loop, reader);
    gatherer.#lastBytes = length;
    return gatherer;
  }

  get hasBytes(): boolean {
    return this.#filled > 0 || this.#held.length > 0;
  }

  /** Copies a read. */
  add(bytes: Buffer): void {
    const taken = this.#held.length > 0 ? 0 : this.#gather(bytes, false);
    if (taken < bytes.length) this.#held.push(pooledCopy([bytes.subarray(taken)]));
  }

  /** Continues with the reads that were held back, as far as the reader waits for them. */
  resume(isForced = false): void {
    for (let bytes = this.#held.shift(); bytes; bytes = this.#held.shift()) {
      const taken = this.#gather(bytes, isForced);
      recycle(bytes.subarray(0, taken));
      if (taken === bytes.length) continue;
      this.#held.unshift(bytes.subarray(taken));
      return;
    }
  }

  /** Passes on all bytes, because no further ones will come. */
  end(): void {
    this.resume(true);
    this.#flush();
  }

  /** Returns the number of bytes that it has taken. */
  #gather(bytes: Buffer, isForced: boolean): number {
    let at = 0;
    while (at < bytes.length && (isForced || this.#reader.isWaiting?.() !== false)) {
      const wanted = this.#lastBytes === 0 ? 0 : Math.max(BUFFER_BYTES_MIN, GROWTH * this.#lastBytes);
      const room = Math.min(CHUNK_BYTES - (this.#position % CHUNK_BYTES), this.#end - this.#position);
      this.#buffer ??= pooled(Math.min(room, Math.max(wanted, bytes.length - at)));
      const length = bytes.copy(this.#buffer, this.#filled, at);
      if (length === 0) throw new RangeError('more bytes than the body has');
      at += length;
      this.#filled += length;
      this.#position += length;
      if (this.#filled === this.#buffer.length) this.#flush();
    }
    if (this.#filled > 0) this.#timer ??= this.#loop.timer(GATHER_MS, () => this.#flush());
    return at;
  }

  #flush(): void {
    const [buffer, length] = [this.#buffer, this.#filled];
    if (!buffer) return;
    this.#loop.cancel(this.#timer);
    this.#timer = undefined;
    this.#buffer = undefined;
    this.#filled = 0;
    this.#lastBytes = length;
    // Copy a short piece out of its buffer, of which a reader could otherwise keep thousands.
    const isShort = 2 * length < buffer.length;
    const piece = isShort ? pooledCopy([buffer.subarray(0, length)]) : buffer.subarray(0, length);
    recycle(isShort ? buffer : buffer.subarray(length));
    this.#reader.take(piece);
  }
}
