import { Readable } from 'node:stream';
import { DEFAULT_WINDOW } from './frames.ts';

/** Window of a body that is being read, bytes. Until then, it has the default window. */
const WINDOW = 256 * 1024;
/** Number of unread pieces at which they are joined. Tiny frames would otherwise take a hundred times their size. */
const PIECES_MAX = 64;

/** The body of a request. Its flow-control window opens only as the body is read. */
export class RequestBody extends Readable {
  /** Bytes that the client may send. */
  window = DEFAULT_WINDOW;
  isComplete = false;
  readonly #grant: (bytes: number) => void;
  /** Remaining bytes of Content-Length. */
  #left: number | undefined;
  #pieces: Uint8Array[] = [];
  #isWanted = false;

  /** @param grant sends WINDOW_UPDATE */
  constructor(length: number | undefined, grant: (bytes: number) => void) {
    super({ highWaterMark: 0 });
    this.#left = length;
    this.#grant = grant;
  }

  /** Adds a copy of the content of a frame. Returns false if it contradicts Content-Length (RFC 9113 §8.1.1). */
  add(content: Uint8Array, isLast: boolean): boolean {
    if (this.#left !== undefined) {
      this.#left -= content.length;
      if (this.#left < 0 || (isLast && this.#left > 0)) return false;
    }
    if (content.length > 0) this.#pieces.push(new Uint8Array(content));
    if (this.#pieces.length > PIECES_MAX) this.#pieces = [Buffer.concat(this.#pieces)];
    this.isComplete = isLast;
    if (this.#isWanted) this._read();
    return true;
  }

  override _read(): void {
    const piece = this.#pieces.shift();
    this.#isWanted = !piece;
    if (piece) this.push(piece);
    else if (this.isComplete) this.push(null);
    else if (this.window <= WINDOW / 2) {
      this.#grant(WINDOW - this.window);
      this.window = WINDOW;
    }
  }
}
