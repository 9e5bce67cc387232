import { Readable } from 'node:stream';
import { totalLength } from '../../../protocol/core/total-length.ts';
import type { Buffers } from './buffers.ts';
import { DEFAULT_WINDOW } from './frames.ts';

/** Window of a body that is being read, bytes. Until then, it has the default window. */
const WINDOW = { least: 256 * 1024, most: 8 * 1024 * 1024 };
/** Window that each byte earns when it is read. It grows faster than that of TCP, but not for a client that sends little. */
const GROWTH = 16;
/** Size up to which unread pieces are joined, bytes. Tiny frames would otherwise take a hundred times their size. */
const JOINED_BYTES = 2 * 1024;
/** In an HTTP thread, a read can cost a round trip to the main thread. */
const PIECES_PER_READ = 16;

/** The body of a request. Its flow-control window opens only as the body is read. */
export class RequestBody extends Readable {
  /** Bytes that the client may send. */
  window = DEFAULT_WINDOW;
  isComplete = false;
  readonly #buffers: Buffers;
  readonly #grant: (bytes: number) => void;
  /** Remaining bytes of Content-Length. */
  #left: number | undefined;
  #pieces: Uint8Array[] = [];
  #isWanted = false;
  #readBytes = 0;
  /** The part of the last window above `WINDOW.least`, which `#buffers` count. */
  #borrowed = 0;

  /** @param grant sends WINDOW_UPDATE */
  constructor(length: number | undefined, buffers: Buffers, grant: (bytes: number) => void) {
    super({ highWaterMark: 0 });
    this.#left = length;
    this.#buffers = buffers;
    this.#grant = grant;
  }

  /** Adds a copy of the content of a frame. Returns false if it contradicts Content-Length (RFC 9113 §8.1.1). */
  add(content: Uint8Array, isLast: boolean): boolean {
    if (this.#left !== undefined) {
      this.#left -= content.length;
      if (this.#left < 0 || (isLast && this.#left > 0)) return false;
    }
    const last = this.#pieces.at(-1);
    if (last && last.length + content.length <= JOINED_BYTES)
      this.#pieces.splice(-1, 1, new Uint8Array(Buffer.concat([last, content])));
    else if (content.length > 0) this.#pieces.push(new Uint8Array(content));
    this.isComplete = isLast;
    if (this.#isWanted) this._read();
    return true;
  }

  get unreadBytes(): number {
    return totalLength(this.#pieces);
  }

  override _read(): void {
    const pieces = this.#pieces.splice(0, PIECES_PER_READ);
    const piece = pieces.length > 1 ? Buffer.concat(pieces) : pieces[0];
    this.#isWanted = !piece;
    this.#readBytes += piece?.length ?? 0;
    if (piece) this.push(piece);
    else if (this.isComplete) this.push(null);
    else this.#reopen();
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#borrow(0);
    done(error);
  }

  /** A window cannot be taken back, so each leaves half of the free memory to other streams. */
  #reopen(): void {
    const affordable = WINDOW.least + Math.floor((this.#borrowed + this.#buffers.freeBytes) / 2);
    const wanted = Math.min(
      GROWTH * this.#readBytes,
      (this.#left ?? WINDOW.most) + WINDOW.least,
      WINDOW.most,
    );
    const window = Math.max(WINDOW.least, Math.min(wanted, affordable));
    if (window - this.window < WINDOW.least / 2) return;
    this.#borrow(window - WINDOW.least);
    this.#grant(window - this.window);
    this.window = window;
  }

  #borrow(bytes: number): void {
    this.#buffers.add(bytes - this.#borrowed);
    this.#borrowed = bytes;
  }
}
