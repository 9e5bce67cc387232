import { Readable } from 'node:stream';
import { PresageError } from '../../../protocol/errors.ts';
import type { Clock } from '../../../protocol/ports/clock.ts';
import { SLICE_BYTES } from '../../../protocol/slices.ts';
import type { Fetched } from '../cache/stored-response.ts';
import type { ByteRange } from '../caching/ranges.ts';
import type { Waiters } from './waiters.ts';

/** Time after which a download without readers is closed, real ms. For so slow a client, range requests suffice. */
const IDLE_MS = 2_000;
/** Maximum number of bytes that are discarded to save a range request. */
const SKIPPED_MAX = 2 * SLICE_BYTES;

/**
 * An origin response that is cut into ranges, in ascending order and only on demand. A client that reads a whole file
 * thus costs one origin request instead of one for each slice.
 */
export class Download {
  readonly fetched: Fetched;
  readonly #clock: Clock;
  readonly #pieces: AsyncIterator<Buffer>;
  /** Bytes that were received beyond the last range. They start at `#position`. */
  #rest: Buffer = Buffer.alloc(0);
  #position = 0;
  /** The end of the last range that was cut, and the time when it has been read. */
  #last = { end: 0, read: Promise.resolve() };
  #cancelIdle: (() => void) | undefined;

  constructor(fetched: Fetched, clock: Clock) {
    this.fetched = fetched;
    this.#clock = clock;
    this.#pieces = fetched.response.body[Symbol.asyncIterator]();
  }

  /** Whether a range follows closely on those that were cut. */
  reaches({ start }: ByteRange): boolean {
    const skipped = start - this.#last.end;
    return !this.fetched.response.body.destroyed && skipped >= 0 && skipped <= SKIPPED_MAX;
  }

  /** Returns a range, followed by `suffix`. If it is cancelled or destroyed, all later ranges fail. */
  cut(range: ByteRange, waiters: Waiters, suffix?: Buffer): Readable {
    const close = () => void this.fetched.response.body.destroy();
    const body = Readable.from(this.#read(this.#last.read, range, waiters, suffix), { objectMode: false });
    const read = Promise.withResolvers<void>();
    this.#last = { end: range.end, read: read.promise };
    this.#cancelIdle?.();
    waiters.signal.addEventListener('abort', close);
    return body.once('close', () => {
      read.resolve();
      if (!body.readableEnded) close();
      else if (this.#last.end === range.end) this.#cancelIdle = this.#clock.after(IDLE_MS, close);
    });
  }

  async *#read(turn: Promise<void>, { start, end }: ByteRange, waiters: Waiters, suffix: Buffer | undefined) {
    await turn;
    while (this.#position < start) await waiters.received((await this.#nextPiece(start)).length);
    while (this.#position < end) yield await this.#nextPiece(end);
    // Only a body that is read to its end leaves the connection usable.
    if (end === this.fetched.response.length) await this.#pieces.next();
    if (suffix) yield suffix;
  }

  async #nextPiece(end: number): Promise<Buffer> {
    if (this.#rest.length === 0) {
      const next = await this.#pieces.next();
      if (next.done) throw new PresageError('ORIGIN_UNREACHABLE', 'the body ended early');
      this.#rest = next.value;
    }
    const piece = this.#rest.subarray(0, end - this.#position);
    this.#rest = this.#rest.subarray(piece.length);
    this.#position += piece.length;
    return piece;
  }
}
