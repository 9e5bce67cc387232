import { PresageError } from '../../../protocol/errors.ts';
import type { BlobHash } from '../../../protocol/ids.ts';
import type { Blobs } from '../../../protocol/ports/blobs.ts';
import type { Fields } from '../semantics/fields.ts';

/** Size of the most recent part of a streaming body that stays in memory, bytes. */
export const WINDOW_BYTES = 1024 * 1024;

/**
 * A response body that any number of clients can read while it is being stored.
 *
 * Slow clients do not delay others: a reader that falls behind the memory window waits until the blob is stored and
 * continues from there. If storing fails, the slowest reader applies backpressure to the origin.
 */
export class StreamingBody {
  readonly #blobs: Pick<Blobs, 'read'>;
  #pieces: Buffer[] = [];
  /** Offset of the first piece that is still in memory, and of the end. */
  #from = 0;
  #end = 0;
  #state: 'open' | 'done' | 'failed' = 'open';
  #failure: PresageError | undefined;
  #storing = true;
  /** Whether a reader, a copy or a peer waits for the stored blob. */
  #isAwaited = false;
  /** Whether any reader has started. */
  #attached = false;
  /** Trailer fields that came after the last byte; they are not stored (RFC 9110 §6.5.1). */
  trailers: Fields = [];
  #waiting: (() => void)[] = [];
  #draining: (() => void)[] = [];
  readonly #readers = new Set<{ at: number }>();
  readonly #stored = Promise.withResolvers<BlobHash | undefined>();

  constructor(blobs: Pick<Blobs, 'read'>) {
    this.#blobs = blobs;
  }

  /** Number of bytes received so far. */
  get length(): number {
    return this.#end;
  }
  /** Whether a new reader can get every byte from the start: from memory, or later from the store. */
  get joinable(): boolean {
    return this.#from === 0 || this.#storing;
  }

  /** Whether every byte so far is in memory. */
  get inMemory(): boolean {
    return this.#from === 0;
  }

  /** Whether a reader has fallen behind the memory window, and depends on the stored blob. */
  get hasStragglers(): boolean {
    return [...this.#readers].some(({ at }) => at < this.#from);
  }

  /** Returns the body if it has arrived in one piece of this length. */
  whole(length: number | undefined): Buffer | undefined {
    const [first] = this.#pieces;
    return first?.length === length && this.#from === 0 && !this.#failure ? first : undefined;
  }

  push(bytes: Buffer): void {
    this.#pieces.push(bytes);
    this.#end += bytes.length;
    if (this.#storing) this.#trim(this.#end - WINDOW_BYTES);
    this.#wake();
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
      // The leader starts reading long before the window is full, so no reader will come.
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
    this.#wake();
  }

  /** Reports the hash of the stored blob. `undefined` means that storing failed and readers depend on the window. */
  stored(hash: BlobHash | undefined): void {
    if (hash === undefined) this.#storing = false;
    this.#stored.resolve(hash);
  }

  /**
   * Yields the bytes from `start` to `end` (exclusive) as they arrive. Throws the origin's error or `CONTENT_MISSING`.
   */
  async *read(start = 0, end = Number.POSITIVE_INFINITY): AsyncGenerator<Uint8Array> {
    const reader = { at: start };
    this.#attached = true;
    this.#readers.add(reader);
    this.#drained();
    try {
      while (reader.at < end) {
        if (reader.at < this.#from) {
          this.hurry();
          const hash = await this.#stored.promise;
          if (hash === undefined)
            throw this.#failure ?? new PresageError('CONTENT_MISSING', 'the start of the body was not kept');
          yield* this.#blobs.read(hash, reader.at, end);
          return;
        }
        const piece = this.#pieceAt(reader.at);
        if (piece) {
          const part = reader.at + piece.length > end ? piece.subarray(0, end - reader.at) : piece;
          reader.at += part.length;
          yield part;
          this.#drained();
        } else if (this.#state === 'open') {
          await new Promise<void>((resolve) => this.#waiting.push(resolve));
        } else {
          if (this.#failure) throw this.#failure;
          return;
        }
      }
    } finally {
      this.#readers.delete(reader);
      this.#drained();
    }
  }

  #pieceAt(offset: number): Buffer | undefined {
    let at = this.#from;
    for (const piece of this.#pieces) {
      if (offset < at + piece.length) return offset === at ? piece : piece.subarray(offset - at);
      at += piece.length;
    }
    return undefined;
  }

  #trim(to: number): void {
    let dropped = 0;
    for (const { length } of this.#pieces) {
      if (this.#from + length > to) break;
      this.#from += length;
      dropped++;
    }
    if (dropped > 0) this.#pieces = this.#pieces.slice(dropped);
  }

  #wake(): void {
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const resolve of waiting) resolve();
    if (this.#state !== 'open') this.#drained();
  }

  #drained(): void {
    const draining = this.#draining;
    this.#draining = [];
    for (const resolve of draining) resolve();
  }
}
