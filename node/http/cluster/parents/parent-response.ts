import { coded, isErrorCode, PresageError } from '../../../../protocol/core/errors.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { PIECE_BYTES } from '../../../../protocol/core/ports/blobs.ts';
import type { Clock } from '../../../../protocol/core/ports/clock.ts';
import {
  decodePart,
  type ParentEnd,
  type ParentHead,
} from '../../../../protocol/replication/parent-messages.ts';
import { decompress } from '../../../platform/compression.ts';
import type { Fields } from '../../semantics/fields.ts';

/** Maximum number of interim responses that are passed on. */
const INTERIM_MAX = 8;
/** Time after which a reader reports any progress, real ms. Its parent and the origin would take a slow one for gone. */
const REPORT_MS = 15_000;

export interface ResponseLink {
  readonly clock: Pick<Clock, 'monotonic'>;
  /** The bytes that may be unread or on their way. */
  windowBytes(): number;
  /** See `ChildCall.until`. */
  allow(until: number): void;
  interim(status: number, headers: Fields): void;
  /** Throws unless the site allows these PoPs. */
  reliesOn(pops: readonly PopId[]): void;
}

/** One response on its way from a parent. The parent sends only as far ahead of the reader as the window allows. */
export class ParentResponse {
  /** Number of heads and bytes so far. */
  progress = 0;
  until: number;
  trailers: Fields = [];
  readonly #link: ResponseLink;
  readonly #cancellation = new AbortController();
  #head: ParentHead | undefined;
  #pieces: Buffer[] = [];
  #received = 0;
  #end: ParentEnd | PresageError | undefined;
  #wake: (() => void) | undefined;

  constructor(link: ResponseLink) {
    this.#link = link;
    this.until = link.windowBytes();
  }

  /** Aborts when the call is no longer needed. */
  get signal(): AbortSignal {
    return this.#cancellation.signal;
  }

  /** Whether the reader waits for the parent. */
  get isAwaited(): boolean {
    return this.#wake !== undefined;
  }

  received(bytes: Uint8Array): void {
    try {
      if (this.#end === undefined) this.#take(bytes);
    } catch (error) {
      this.fail(coded(error));
    }
  }

  #take(bytes: Uint8Array): void {
    const sent = decodePart(bytes);
    const part = 'piece' in sent ? decompress(sent.piece, PIECE_BYTES) : sent;
    if (part instanceof Uint8Array) {
      if (part.length === 0) return;
      this.#received += part.length;
      if (
        !this.#head ||
        this.#received > Math.min(this.until + PIECE_BYTES, this.#head.length ?? this.#received)
      )
        throw new PresageError('WIRE_SCHEMA', 'the parent has sent bytes that were not requested');
      this.#pieces.push(Buffer.from(part.buffer, part.byteOffset, part.length));
    } else if (part.kind === 'sources') return void this.#link.reliesOn(part.pops);
    else if (this.#head) throw new PresageError('WIRE_SCHEMA', 'the parent has sent a second head');
    else if (part.status >= 200) this.#head = part;
    else if (this.progress < INTERIM_MAX) this.#link.interim(part.status, part.headers);
    else return;
    this.progress += 1;
    this.#wake?.();
  }

  /** Takes the result of the call. */
  ended(end: ParentEnd | PresageError): void {
    this.#end ??= end instanceof PresageError ? passedOn(end) : end;
    this.#wake?.();
  }

  fail(error: PresageError): void {
    if (this.#end !== undefined) return;
    this.ended(error);
    this.#cancellation.abort(error);
  }

  /** Throws the error of the call, or `CONTENT_UNCACHEABLE` with `data.discarded`. */
  async head(): Promise<ParentHead> {
    while (!this.#head && this.#end === undefined) await this.#news();
    if (this.#head) return this.#head;
    const end = this.#end;
    if (typeof end === 'string') throw new PresageError('CONTENT_UNCACHEABLE', undefined, { discarded: end });
    throw end instanceof PresageError ? end : new PresageError('WIRE_SCHEMA', 'the parent has sent no head');
  }

  /** `count` gets the length of each piece. */
  async *pieces(count: (bytes: number) => void): AsyncGenerator<Buffer> {
    const length = this.#head?.length;
    const { clock } = this.#link;
    let reportedAt = clock.monotonic();
    for (let read = 0; this.#pieces.length > 0 || this.#end === undefined; ) {
      if (this.#pieces.length === 0) await this.#news();
      for (const piece of this.#pieces.splice(0)) {
        read += piece.length;
        count(piece.length);
        const window = this.#link.windowBytes();
        const isDue = read + window >= this.until + window / 4 || clock.monotonic() >= reportedAt + REPORT_MS;
        if (isDue && this.until < (length ?? Number.POSITIVE_INFINITY)) {
          // The window may have shrunk, and a parent ignores a position that it already has.
          this.until = Math.max(read + window, this.until + 1);
          reportedAt = clock.monotonic();
          this.#link.allow(this.until);
        }
        yield piece;
      }
    }
    const end = this.#end;
    if (this.#received === length) return;
    if (end instanceof PresageError) throw end;
    if (length !== undefined || typeof end === 'string')
      throw new PresageError('WIRE_SCHEMA', 'the body ended early');
    this.trailers = end;
  }

  #news(): Promise<void> {
    return new Promise((resolve) => {
      this.#wake = () => {
        this.#wake = undefined;
        resolve();
      };
    });
  }
}

/** Turns a refusal into the origin's own error, if the parent has only passed that on. Each PoP has its own secrets. */
function passedOn(error: PresageError): PresageError {
  const { code } = error.data;
  const isOfOrigin =
    typeof code === 'string' && /^(?:ORIGIN_(?!SECRET)|CONTENT_UNCACHEABLE)/.test(code) && isErrorCode(code);
  return error.code === 'PEER_REFUSED' && isOfOrigin ? new PresageError(code) : error;
}
