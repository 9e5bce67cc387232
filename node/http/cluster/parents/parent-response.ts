import { coded, isErrorCode, PresageError } from '../../../../protocol/core/errors.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { CHUNK_BYTES, PIECE_BYTES } from '../../../../protocol/core/ports/blobs.ts';
import type { Clock } from '../../../../protocol/core/ports/clock.ts';
import type { LinkedBytes } from '../../../../protocol/core/ports/transfers.ts';
import {
  type ChildCall,
  decodePart,
  type Listed,
  type ParentEnd,
  type ParentHead,
  type ParentPart,
  type ParentWaits,
  type SliceRecord,
} from '../../../../protocol/replication/parent-messages.ts';
import { decompress } from '../../../platform/compression.ts';
import type { Fields } from '../../semantics/fields.ts';

/** Maximum number of interim responses that are passed on. */
const INTERIM_MAX = 8;
/** A frame counts as at least this many bytes of the window while it waits for the notice `link`. */
const EARLY_BYTES_MIN = 1024;
/** Time after which a reader reports any progress, real ms. Its parent and the origin would take a slow one for gone. */
const REPORT_MS = 15_000;

export interface ResponseLink {
  readonly clock: Pick<Clock, 'monotonic'>;
  /** The bytes that may be unread or on their way. */
  windowBytes(isLinked: boolean): number;
  /** Lets the response continue. */
  call(report: Pick<ChildCall, 'until' | 'progress' | 'left'>): void;
  /** Whether the child has this body link open. */
  hasLink(link: number): boolean;
  /** Called once, when the parent will send nothing more. */
  closed(): void;
  interim(status: number, headers: Fields): void;
  waited(waits: ParentWaits): void;
  /** Throws unless the site allows these PoPs. */
  reliesOn(pops: readonly PopId[]): void;
  /** Set if the response may have a relay; see `RelayedSlices`. */
  readonly relayed?:
    | { listed(listed: Listed): void; take(record: SliceRecord): Promise<Buffer[]> }
    | undefined;
}

/** One response on its way from a parent. The parent sends only as far ahead of the reader as the window allows. */
export class ParentResponse {
  /** Number of heads and bytes so far. */
  progress = 0;
  until: number;
  trailers: Fields = [];
  /** Whether the parts come on the body link. */
  isLinked = false;
  readonly #link: ResponseLink;
  readonly #cancellation = new AbortController();
  #head: ParentHead | undefined;
  #pieces: (Buffer | SliceRecord)[] = [];
  #received = 0;
  #read = 0;
  /** See `ChildCall.progress`. Once records have come, only the waits for their slices count. */
  #waitedMs = 0;
  #hasRecords = false;
  /** What has overtaken the notice `link`, and its size. */
  readonly #early: LinkedBytes[] = [];
  #earlyBytes = 0;
  /** A reply that has overtaken the last bytes on the body link. */
  #reply: ParentEnd | undefined;
  #end: ParentEnd | PresageError | undefined;
  #wake: (() => void) | undefined;

  constructor(link: ResponseLink) {
    this.#link = link;
    this.until = link.windowBytes(false);
  }

  /** Aborts when the call is no longer needed. */
  get signal(): AbortSignal {
    return this.#cancellation.signal;
  }

  /** Whether the reader waits for the parent. */
  get isAwaited(): boolean {
    return this.#wake !== undefined;
  }

  /** Whether the parent is in the middle of a successful response. */
  get isUnfinished(): boolean {
    const head = this.#head;
    return this.#end === undefined && !!head && head.status < 300 && this.#received !== head.length;
  }

  /** Takes a part of the call. */
  received(bytes: Uint8Array): void {
    this.#guard(() => decodePart(bytes));
  }

  /** Takes a frame of the body link. It counts only after the parts that the parent has sent before on libp2p. */
  linked(frame: LinkedBytes): void {
    const { kind, bytes } = frame;
    if (this.isLinked) {
      this.#guard(() => (kind === 'piece' ? bytes : decodePart(bytes)));
      return;
    }
    this.#early.push(frame);
    this.#earlyBytes += Math.max(bytes.length, EARLY_BYTES_MIN);
    if (this.#earlyBytes > 2 * (this.until - this.#received + PIECE_BYTES)) this.fail(unrequested());
  }

  #guard(decode: () => ParentPart): void {
    try {
      if (this.#end === undefined) this.#take(decode());
    } catch (error) {
      this.fail(coded(error));
    }
  }

  #take(sent: ParentPart): void {
    const part = 'piece' in sent ? decompress(sent.piece, PIECE_BYTES) : sent;
    if (part instanceof Uint8Array) {
      if (part.length === 0) return;
      this.#add(Buffer.from(part.buffer, part.byteOffset, part.length), part.length, PIECE_BYTES);
    } else if (part.kind === 'record') {
      const length = part.end - part.start;
      if (!this.#link.relayed || length <= 0 || length > CHUNK_BYTES) throw unrequested();
      this.#hasRecords = true;
      this.#add(part, length, CHUNK_BYTES);
    } else if (part.kind === 'listed') return void this.#link.relayed?.listed(part);
    else if (part.kind === 'link') this.#moveTo(part.link);
    else if (part.kind === 'sources') return void this.#link.reliesOn(part.pops);
    else if (part.kind === 'waited') return void this.#link.waited(part);
    else if (this.#head) throw new PresageError('WIRE_SCHEMA', 'the parent has sent a second head');
    else if (part.status >= 200) this.#head = part;
    else if (this.progress < INTERIM_MAX) this.#link.interim(part.status, part.headers);
    else return;
    this.progress += 1;
    this.#wake?.();
  }

  /** `slack` is how far the part may reach beyond the window. */
  #add(part: Buffer | SliceRecord, length: number, slack: number): void {
    this.#received += length;
    if (!this.#head || this.#received > Math.min(this.until + slack, this.#head.length ?? this.#received))
      throw unrequested();
    this.#pieces.push(part);
    if (this.#reply !== undefined) this.ended(this.#reply);
  }

  #moveTo(link: number): void {
    if (!this.#link.hasLink(link)) throw new PresageError('TRANSFER_UNREACHABLE', 'the body link has closed');
    this.isLinked = true;
    for (const frame of this.#early.splice(0)) this.linked(frame);
  }

  /** Takes the result of the call. */
  ended(end: ParentEnd | PresageError): void {
    if (this.#end !== undefined) return;
    if (this.isLinked && !(end instanceof PresageError) && this.#received < (this.#head?.length ?? 0)) {
      this.#reply = end;
      return;
    }
    this.#end = end instanceof PresageError ? passedOn(end) : end;
    this.#link.closed();
    this.#wake?.();
  }

  fail(error: PresageError): void {
    if (this.#end !== undefined) return;
    this.ended(error);
    this.#cancellation.abort(error);
  }

  waited(ms: number): void {
    this.#waitedMs += ms;
  }

  /** Tells the parent how far the reader is. `unchecked` bytes of the next slice have come from a relay. */
  report(unchecked = 0, left?: PopId): void {
    const progress = { read: this.#read + unchecked, waitedMs: this.#waitedMs };
    if (this.#end === undefined) this.#link.call({ until: this.until, progress, left });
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
    const { clock, relayed } = this.#link;
    let reportedAt = clock.monotonic();
    // After its last record, a parent leaves the end to the child, which may yet need another relay.
    while (
      this.#pieces.length > 0 ||
      (this.#end === undefined && !(this.#hasRecords && this.#read === length))
    ) {
      if (this.#pieces.length === 0) {
        const since = clock.monotonic();
        await this.#news();
        if (!this.#hasRecords) this.waited(clock.monotonic() - since);
      }
      for (const part of this.#pieces.splice(0))
        for (const piece of part instanceof Uint8Array ? [part] : ((await relayed?.take(part)) ?? [])) {
          this.#read += piece.length;
          count(piece.length);
          if (this.#widens(clock.monotonic() >= reportedAt + REPORT_MS)) {
            reportedAt = clock.monotonic();
            this.report();
          }
          yield piece;
        }
    }
    const end = this.#end;
    if (this.#received === length) return;
    if (end instanceof PresageError) throw end;
    if (length !== undefined || typeof end === 'string')
      throw new PresageError('WIRE_SCHEMA', 'the body ended early');
    this.trailers = end ?? [];
  }

  /** Moves the end of the window if that is due. Returns whether the parent must be told. */
  #widens(isLate: boolean): boolean {
    const [read, hasChunks] = [this.#read, this.isLinked || this.#hasRecords];
    const window = this.#link.windowBytes(hasChunks);
    const step = hasChunks ? Math.min(window / 2, 2 * CHUNK_BYTES) : window / 4;
    const isOpen = this.#hasRecords || this.until < (this.#head?.length ?? Number.POSITIVE_INFINITY);
    if (!isOpen || (!isLate && read + window < this.until + step)) return false;
    // Always advance, even if the window has shrunk, because a parent ignores a position that it already has.
    this.until = Math.max(hasChunks ? untilOf(read, window) : read + window, this.until + 1);
    return true;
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

const unrequested = (): PresageError =>
  new PresageError('WIRE_SCHEMA', 'the parent has sent bytes that were not requested');

/** Returns the end of a window. A large one ends with a chunk, so that the parent need not cut its pieces. */
const untilOf = (read: number, window: number): number =>
  read + window - (window >= 4 * CHUNK_BYTES ? (read + window) % CHUNK_BYTES : 0);

/** Turns a refusal into the origin's own error, if the parent has only passed that on. Each PoP has its own secrets. */
function passedOn(error: PresageError): PresageError {
  const { code } = error.data;
  const isOfOrigin =
    typeof code === 'string' && /^(?:ORIGIN_(?!SECRET)|CONTENT_UNCACHEABLE)/.test(code) && isErrorCode(code);
  return error.code === 'PEER_REFUSED' && isOfOrigin ? new PresageError(code) : error;
}
