import { Readable } from 'node:stream';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { Clock } from '../../../../protocol/core/ports/clock.ts';
import { SLICE_BYTES } from '../../../../protocol/core/slices.ts';
import { ABANDONED, type Requester } from '../../admission/quotas.ts';
import type { Fetched } from '../../cache/stored-response.ts';
import { Cancellation, type Signal } from '../../messages/cancellation.ts';
import { Silence } from '../../messages/silence.ts';
import type { Competitor } from '../../origins/slice-turns.ts';
import type { ByteRange } from '../../semantics/ranges.ts';

/** Time without readers after which a download is paused, real ms. */
export const IDLE_MS = 2_000;
/** Maximum number of bytes that are discarded to save a range request. */
const SKIPPED_MAX = 2 * SLICE_BYTES;
/** Slices that are read ahead may be requested out of order. One waits this long for the others, real ms. */
const OVERTAKING_MS = 250;
/** The greatest distance between slices that are read ahead together, bytes. */
export const NEAR_BYTES = 16 * SLICE_BYTES;

/** The reader of one range. */
type Reader = Pick<Requester, 'signal' | 'received'>;

export interface DownloadOptions {
  /** The bytes that the response contains. */
  readonly range: ByteRange;
  /** The client that caused the response. Until it leaves, the response is its to read. */
  readonly owner: Requester | undefined;
  /** Whether it answers a request for slices, which no client has sent. */
  readonly isRun: boolean;
  /** Whether the response may stay open after a pause of this length, real ms. */
  mayPause(ms: number): boolean;
  /** Whether a purge, a write or a move has come after its request. */
  isOutdated(): boolean;
}

/**
 * An origin response that is cut into ranges, in ascending order and only on demand. A client that reads a whole file
 * thus costs one origin request instead of one for each slice. The origin may never answer a second request, so no byte
 * is skipped while that client is there. It stays open for as long as anybody reads it.
 */
export class Download implements Competitor {
  readonly fetched: Fetched;
  readonly #clock: Clock;
  readonly #options: DownloadOptions;
  readonly #pieces: AsyncIterator<Buffer>;
  /** Bytes that were received beyond the last range. They start at `#position`. */
  #rest: Buffer = Buffer.alloc(0);
  #position: number;
  /** The end of the last range that was cut, and the time when it has been read. */
  #last: { readonly end: number; readonly read: Promise<void> };
  readonly silence: Silence;
  #cancelIdle: (() => void) | undefined;
  #isPaused = false;
  #isGivingWay = false;
  /** Called after each cut. */
  readonly #watchers = new Set<() => void>();
  /** The signal of each reader, with its listener. */
  readonly #readers = new Map<Signal, () => void>();
  #attendance: Cancellation | undefined;

  /** @param start the first byte that will be cut */
  constructor(fetched: Fetched, start: number, options: DownloadOptions, clock: Clock) {
    const { body } = fetched.response;
    this.fetched = fetched;
    this.#clock = clock;
    this.silence = new Silence(clock);
    this.#options = options;
    this.#pieces = body[Symbol.asyncIterator]();
    this.#position = options.range.start;
    this.#last = { end: start, read: Promise.resolve() };
    this.#rests(0);
    body.once('close', () => {
      this.#cancelIdle?.();
      for (const [signal, leave] of this.#readers) signal.removeEventListener('abort', leave);
    });
  }

  /** The first byte of the response, the first that has not been cut, and its end. */
  get place(): ByteRange & { readonly next: number } {
    return { ...this.#options.range, next: this.#last.end };
  }

  /** Aborts when all present readers have left. Undefined if there are none. */
  get attendance(): Signal | undefined {
    return this.#attendance;
  }

  addReader({ signal }: Pick<Requester, 'signal'>): void {
    if (!signal || signal.aborted || this.#readers.has(signal) || this.fetched.response.body.destroyed)
      return;
    const leave = (): void => {
      this.#readers.delete(signal);
      if (this.#readers.size > 0) return;
      const attendance = this.#attendance;
      this.#attendance = undefined;
      attendance?.abort(ABANDONED);
    };
    this.#attendance ??= new Cancellation();
    this.#readers.set(signal, leave);
    signal.addEventListener('abort', leave);
  }

  isOutdated(): boolean {
    return this.#options.isOutdated();
  }

  get #isOwned(): boolean {
    return this.#options.owner?.signal?.aborted === false;
  }

  /** Whether a range is part of the response, and comes after those that were cut. */
  contains({ start, end }: ByteRange): boolean {
    return this.isOpen && !this.#isGivingWay && start >= this.#last.end && end <= this.#options.range.end;
  }

  /** Whether the response is open, and a reader of this range may be reading from it. */
  hasCut({ start, end }: ByteRange): boolean {
    return this.isOpen && start < this.#last.end && end > this.#options.range.start;
  }

  /** Whether a range will arrive because its client keeps reading. */
  brings(range: ByteRange): boolean {
    return this.#attendance !== undefined && !this.#isPaused && this.contains(range);
  }

  /** Whether a range may be cut soon. */
  approaches(range: ByteRange): boolean {
    return this.contains(range) && (this.#isOnlyWay || range.start - this.#last.end <= NEAR_BYTES);
  }

  /** Whether the origin has ignored a range, so that another request would begin at the first byte again. */
  get #isOnlyWay(): boolean {
    return this.#options.isRun && this.fetched.response.status === 200;
  }

  /** Whether a range may be cut next. */
  reaches(range: ByteRange): boolean {
    const skippedMax = this.#isOwned ? 0 : SKIPPED_MAX;
    return this.contains(range) && (this.#isOnlyWay || range.start - this.#last.end <= skippedMax);
  }

  /** Waits briefly for the ranges before this one to be cut. */
  turnOf(range: ByteRange): Promise<void> | undefined {
    const isEarly = () => this.contains(range) && range.start > this.#last.end;
    if (!isEarly() || !this.approaches(range)) return undefined;
    return new Promise((resolve) => {
      const end = () => {
        cancel();
        this.#watchers.delete(check);
        resolve();
      };
      const check = () => isEarly() || end();
      const cancel = this.#clock.after(OVERTAKING_MS, end);
      this.#watchers.add(check);
    });
  }

  /** Returns a range, followed by `suffix`. Without readers, all later ranges fail if it is cancelled or destroyed. */
  cut(range: ByteRange, reader: Reader, suffix?: Buffer): Readable {
    const body = Readable.from(this.#read(this.#last.read, range, reader, suffix));
    const read = Promise.withResolvers<void>();
    const last = { end: range.end, read: read.promise };
    this.#last = last;
    this.#isPaused = false;
    this.#cancelIdle?.();
    for (const check of this.#watchers) check();
    const cancel = () => {
      if (!this.#isOwned && !this.#attendance) this.#close();
    };
    reader.signal?.addEventListener('abort', cancel);
    return body.once('close', () => {
      reader.signal?.removeEventListener('abort', cancel);
      read.resolve();
      if (!body.readableEnded) cancel();
      if (this.#last === last) this.#rests(0);
    });
  }

  /** Yields a range for the owner, however far ahead it is. Throws and closes if its start has been read. */
  async *rest(range: ByteRange, owner: Reader): AsyncGenerator<Buffer> {
    for (let last: unknown; last !== this.#last; await this.#last.read) last = this.#last;
    const isThere = this.isOpen && this.#position <= range.start && range.end <= this.#options.range.end;
    if (!isThere) {
      // Free the connection, because the origin may allow no second one for the rest.
      this.#close();
      throw new PresageError('CONTENT_MISSING', 'the response does not have the range');
    }
    for await (const piece of this.cut(range, owner)) {
      await owner.received?.(piece.length);
      yield piece;
    }
  }

  /** A body closes when its last piece is taken. */
  get isOpen(): boolean {
    const { body } = this.fetched.response;
    return !body.destroyed || (body.readableEnded && this.#rest.length > 0);
  }

  /** Whether the response is open, although no client waits for just this one. */
  isExtra(): boolean {
    const { isRun, owner } = this.#options;
    return (isRun || owner?.signal?.aborted === true) && !this.fetched.response.body.destroyed;
  }

  /** Gives up the connection of an extra response, once the ranges that were cut have been read. Cuts no more. */
  async giveWay(): Promise<void> {
    this.#isGivingWay = true;
    await this.#last.read;
    this.#close();
  }

  #close(): void {
    this.fetched.response.body.destroy();
  }

  #rests(ms: number): void {
    if (this.fetched.response.body.destroyed) return;
    this.#cancelIdle = this.#clock.after(IDLE_MS, () => {
      this.#isPaused = true;
      if (this.#options.mayPause(ms + IDLE_MS)) this.#rests(ms + IDLE_MS);
      else this.#close();
    });
  }

  async *#read(
    turn: Promise<void>,
    { start, end }: ByteRange,
    reader: Reader,
    suffix: Buffer | undefined,
  ): AsyncGenerator<Buffer> {
    await turn;
    if (this.#position > start) throw new PresageError('CONTENT_MISSING', 'the range has already been read');
    while (this.#position < start) {
      const { length } = await this.#nextPiece(start);
      await reader.received?.(length);
    }
    while (this.#position < end) yield await this.#nextPiece(end);
    // Read the body to its end, or its connection could not be reused.
    if (end === this.#options.range.end) await this.#pieces.next();
    if (suffix) yield suffix;
  }

  async #nextPiece(end: number): Promise<Buffer> {
    if (this.#rest.length === 0) {
      this.silence.begin();
      const next = await this.#pieces.next();
      this.silence.end();
      if (next.done) throw new PresageError('ORIGIN_UNREACHABLE', 'the body ended early');
      this.#rest = next.value;
    }
    const piece = this.#rest.subarray(0, end - this.#position);
    this.#rest = this.#rest.subarray(piece.length);
    this.#position += piece.length;
    return piece;
  }
}
