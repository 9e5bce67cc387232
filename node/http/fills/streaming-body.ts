import { PresageError } from '../../../protocol/core/errors.ts';
import type { BlobHash } from '../../../protocol/core/ids.ts';
import type { Blobs, Follower } from '../../../protocol/core/ports/blobs.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Extent, Piece } from '../../../protocol/core/ports/extents.ts';
import { recycle } from '../../platform/piece-pool.ts';
import { Silence } from '../messages/silence.ts';
import { STALLED } from '../origins/body-reader.ts';
import type { Fields } from '../semantics/fields.ts';

/** Maximum size of the part of a streaming body that is in memory, bytes. */
export const WINDOW_BYTES = 1024 * 1024;
/** Size up to which a body is fetched at full speed, bytes. Larger ones follow their fastest client, as slices do. */
export const EAGER_BYTES_MAX = 8 * 1024 * 1024;
/**
 * Time for which readers wait for a write before they take its bytes from memory, real ms. That is for a disk that hangs.
 * If a write only waits for the processor, the copies would add to the overload.
 */
const WRITE_MS = 250;

/**
 * A response body that any number of clients can read while it is being stored. They follow its file, and a piece stays
 * in memory only until it is written.
 *
 * A small or encrypted body has no such file, and keeps a window in memory. A reader that falls behind it waits until the
 * blob is stored, and continues from there. If storing fails, the slowest reader applies backpressure to the origin.
 */
export class StreamingBody implements Follower {
  readonly #blobs: Pick<Blobs, 'pieces'>;
  readonly #clock: Clock;
  #pieces: Buffer[] = [];
  /** The bytes in the file. It is held until the store has finished, and no reader is left. */
  #spooled: Extent | undefined;
  #isFollowed = false;
  #isSettled = false;
  #isWriteLate = false;
  #cancelLate: (() => void) | undefined;
  /** The end of the last piece that a reader has taken from memory. Its connection may still use it. */
  #inUseUntil = 0;
  /** Offset of the first piece that is still in memory, and of the end. */
  #from = 0;
  #end = 0;
  #state: 'open' | 'done' | 'failed' = 'open';
  #failure: PresageError | undefined;
  #storing = true;
  /** Whether a reader, a background fill or a peer waits for the stored blob. */
  #isAwaited = false;
  /** Whether any reader has started. */
  #attached = false;
  /** Trailer fields that came after the last byte; they are not stored (RFC 9110 §6.5.1). */
  trailers: Fields = [];
  /** The silence of the source, and the length from which it is a stall, real ms. */
  silence: Silence;
  stallMs = Number.POSITIVE_INFINITY;
  #cancelWatch: (() => void) | undefined;
  readonly #waiting: (() => void)[] = [];
  readonly #draining: (() => void)[] = [];
  readonly #readers = new Set<{ at: number }>();
  readonly #stored = Promise.withResolvers<BlobHash | undefined>();

  constructor({ blobs, clock }: { readonly blobs: Pick<Blobs, 'pieces'>; readonly clock: Clock }) {
    this.#blobs = blobs;
    this.#clock = clock;
    this.silence = new Silence(clock);
  }

  /** Whether the source has stopped sending. That counts like a head that does not come. */
  get isStalled(): boolean {
    return this.#state === 'open' && this.silence.ms > this.stallMs;
  }

  /** Number of bytes received so far. */
  get length(): number {
    return this.#end;
  }
  /** Whether a new reader can get every byte from the start: from memory, or later from the store. */
  get joinable(): boolean {
    return this.#from === 0 || this.#storing;
  }

  /** Whether every byte so far can be kept in memory, so that no reader depends on the store. */
  get fitsMemory(): boolean {
    return this.#from === 0 || (this.#spooled !== undefined && this.#end <= WINDOW_BYTES);
  }

  /** Whether a reader has fallen behind the memory window, and depends on the stored blob. */
  get hasStragglers(): boolean {
    return [...this.#readers].some(({ at }) => at < this.#from);
  }

  /** Returns the body if it has arrived in one piece of this length. */
  whole(length: number | undefined): Buffer | undefined {
    const [first] = this.#pieces;
    if (first?.length !== length || this.#from > 0 || this.#failure) return undefined;
    this.#inUseUntil = this.#end;
    return first;
  }

  /** Takes over a piece. `isFollowed` tells whether `written` will report it. */
  push(bytes: Buffer, isFollowed = false): void {
    this.#pieces.push(bytes);
    this.#end += bytes.length;
    this.#isFollowed = isFollowed;
    if (this.#storing && !isFollowed) this.#trim(this.#end - WINDOW_BYTES);
    if (this.#awaitsWrite) this.#expectWrite();
    else this.#wake();
  }

  written(extent: Extent): void {
    if (!this.#spooled) extent.file.hold();
    this.#spooled = extent;
    let at = this.#from;
    for (const piece of this.#trim(extent.length)) {
      if (at >= this.#inUseUntil) recycle(piece);
      at += piece.length;
    }
    this.#cancelLate?.();
    this.#cancelLate = undefined;
    if (this.#pieces.length === 0) this.#isWriteLate = false;
    else if (this.#awaitsWrite) this.#expectWrite();
    this.#wake();
  }

  get #awaitsWrite(): boolean {
    return this.#isFollowed && this.#storing && !this.#isWriteLate;
  }

  #expectWrite(): void {
    this.#cancelLate ??= this.#clock.after(WRITE_MS, () => {
      this.#isWriteLate = true;
      this.#wake();
    });
  }

  /**
   * Resolves when more bytes may be pushed: immediately while the body is being stored, otherwise when the slowest
   * reader is within the window. Returns false if neither the store nor a reader needs the rest.
   */
  async room(): Promise<boolean> {
    while (!this.#storing && this.#state === 'open') {
      if (this.#attached && this.#readers.size === 0) return false;
      let slowest = this.#attached ? this.#end : this.#from;
      for (const reader of this.#readers) slowest = Math.min(slowest, reader.at);
      this.#trim(slowest);
      if (this.#end - slowest < WINDOW_BYTES) return true;
      // Give up if no reader has attached yet. The leader would have done so long before the window was full.
      if (!this.#attached) return false;
      await new Promise<void>((resolve) => this.#draining.push(resolve));
    }
    return true;
  }

  /** Returns a promise while even the fastest reader is half a window behind, and nothing waits for the stored blob. */
  stalled(): Promise<void> | undefined {
    if (this.#isAwaited || this.#readers.size === 0) return undefined;
    for (const { at } of this.#readers) if (this.#end - at < WINDOW_BYTES / 2) return undefined;
    return new Promise<void>((resolve) => this.#draining.push(resolve)).then(() => this.stalled());
  }

  /** Reports that the stored blob is needed, however slow the readers are. */
  hurry(): void {
    this.#isAwaited = true;
    this.#drained();
  }

  /** Marks the body as complete. */
  end(trailers: Fields = []): void {
    this.trailers = trailers;
    this.#state = 'done';
    this.#wake();
  }

  /** Aborts the body. Readers throw `error`. */
  fail(error: PresageError): void {
    this.#failure = error;
    this.#state = 'failed';
    this.stored(undefined);
  }

  /** Reports the hash of the stored blob. `undefined` means that storing failed and readers depend on the window. */
  stored(hash: BlobHash | undefined): void {
    if (hash === undefined) this.#storing = false;
    this.#stored.resolve(hash);
    this.#cancelWatch?.();
    this.#cancelWatch = undefined;
    this.#cancelLate?.();
    this.#wake();
    const isLost = hash === undefined && !this.#isSettled && !this.#failure;
    const spooled = isLost && this.fitsMemory ? this.#spooled : undefined;
    const settle = () => {
      this.#isSettled = true;
      this.#releaseFile();
    };
    if (spooled) this.#restore(spooled).then(settle, settle);
    else settle();
  }

  /** Brings a short body back from a file that will not be kept. The reader of a slice may begin much later. */
  async #restore(spooled: Extent): Promise<void> {
    const from = this.#from;
    const parts: Uint8Array[] = [];
    for await (const part of spooled.subarray(0, from).bytes()) parts.push(part);
    if (from === 0 || this.#from !== from) return;
    this.#pieces.unshift(Buffer.concat(parts));
    this.#from = 0;
  }

  #releaseFile(): void {
    if (!this.#isSettled || this.#readers.size > 0) return;
    this.#spooled?.file.release();
    this.#spooled = undefined;
  }

  /**
   * Yields the bytes from `start` to `end` (exclusive) as they arrive. Throws the origin's error or `CONTENT_MISSING`. A
   * reader that `hasChoice` of another source gets `STALLED` in place of a long wait.
   */
  async *read(start = 0, end = Number.POSITIVE_INFINITY, hasChoice = false): AsyncGenerator<Piece> {
    const reader = { at: start };
    this.#attached = true;
    this.#readers.add(reader);
    this.#drained();
    try {
      while (reader.at < end) {
        if (reader.at < this.#from && reader.at >= (this.#spooled?.length ?? 0)) {
          this.hurry();
          if (hasChoice && !(await this.arrived()) && this.isStalled) throw STALLED;
          const hash = await this.#stored.promise;
          if (hash === undefined)
            throw this.#failure ?? new PresageError('CONTENT_MISSING', 'the start of the body was not kept');
          yield* this.#blobs.pieces(hash, reader.at, end);
          return;
        }
        const piece = this.#pieceAt(reader.at, Math.min(end, reader.at + WINDOW_BYTES));
        if (piece) {
          reader.at += piece.length;
          yield piece;
          this.#drained();
        } else if (this.#state === 'open' || reader.at < this.#end) {
          if (hasChoice && this.isStalled) throw STALLED;
          if (hasChoice) this.#watchForStall();
          await new Promise<void>((resolve) => this.#waiting.push(resolve));
        } else {
          if (this.#failure) throw this.#failure;
          return;
        }
      }
    } finally {
      this.#readers.delete(reader);
      this.#releaseFile();
      this.#drained();
    }
  }

  /** Waits for the last byte. Returns false as soon as the source fails or stalls, or the start of the body is lost. */
  async arrived(): Promise<boolean> {
    this.hurry();
    while (this.#state === 'open' && this.joinable && !this.isStalled) {
      this.#watchForStall();
      await new Promise<void>((resolve) => this.#waiting.push(resolve));
    }
    return this.#state === 'done';
  }

  #watchForStall(): void {
    if (!Number.isFinite(this.stallMs) || this.#state !== 'open') return;
    this.#cancelWatch ??= this.#clock.after(Math.ceil(this.stallMs - this.silence.ms) + 1, () => {
      this.#cancelWatch = undefined;
      this.#wake();
    });
  }

  #pieceAt(start: number, end: number): Piece | undefined {
    if (this.#spooled && start < this.#spooled.length) return this.#spooled.subarray(start, end);
    if (this.#awaitsWrite) return undefined;
    let at = this.#from;
    for (const piece of this.#pieces) {
      if (start < at + piece.length) {
        this.#inUseUntil = Math.max(this.#inUseUntil, at + piece.length);
        return piece.subarray(start - at, end - at);
      }
      at += piece.length;
    }
    return undefined;
  }

  /** Removes and returns the pieces before an offset. */
  #trim(to: number): Buffer[] {
    let dropped = 0;
    for (const { length } of this.#pieces) {
      if (this.#from + length > to) break;
      this.#from += length;
      dropped++;
    }
    return this.#pieces.splice(0, dropped);
  }

  #wake(): void {
    for (const resolve of this.#waiting.splice(0)) resolve();
    if (this.#state !== 'open') this.#drained();
  }

  #drained(): void {
    for (const resolve of this.#draining.splice(0)) resolve();
  }
}
