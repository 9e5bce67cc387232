import { PresageError } from '../../../../protocol/core/errors.ts';
import { PIECE_BYTES } from '../../../../protocol/core/ports/blobs.ts';
import type { EventLoop } from '../../../platform/io.ts';
import { ownCopy, pooledCopy } from '../../../platform/piece-pool.ts';
import { Gatherer } from '../../messages/gatherer.ts';
import { SAFE_METHODS } from '../../messages/messages.ts';
import { WholeBody } from '../../messages/origin-body.ts';
import type { Attendance, OriginCall, RawResponse, Tunnel } from '../../messages/origin-call.ts';
import type { Stopwatch } from '../../messages/stopwatch.ts';
import { forEachLine } from '../../semantics/fields.ts';
import { PulledBody } from './pulled-body.ts';
import type { ParsedResponseHead } from './response-head.ts';

/** Shared reason for aborts, which saves a stack trace for each. */
const UNWANTED = new PresageError('CANCELLED', 'nobody reads the response');
/** Bytes that wait for their reader before the connection pauses. Tiny pieces take more memory than their length. */
const UNREAD_BYTES = { most: 64 * 1024, leastOfPiece: 512 };

export interface PooledCall extends OriginCall {
  /** Maximum wait for the head, real ms. */
  readonly headersTimeout: number;
  /** Whether the body will probably be written to the store, which recycles its pieces. */
  readonly isForStore?: boolean;
  readonly attendance?: Pick<Attendance, 'sent'> | undefined;
  readonly stopwatch?: Stopwatch | undefined;
  /** Receives interim responses. */
  readonly onInfo: ((status: number, headers: string[]) => void) | undefined;
}

/** Whether a request may be sent again after a used connection has failed. */
export const mayRepeat = ({ method, body }: OriginCall): boolean => SAFE_METHODS.has(method) && !body;

export interface CallResult {
  resolve(response: RawResponse): void;
  /** `isReuseFailure`: a used connection failed before the origin began its response to this request. */
  reject(error: unknown, isReuseFailure: boolean): void;
}

/** A request and its response. The result has the head, and as much of the body as has arrived with it. */
export class PendingCall {
  readonly request: PooledCall;
  /** Set while a connection serves the call. */
  connection:
    | { pause(): void; resume(): void; readLong(isLong: boolean): void; destroy(error: unknown): void }
    | undefined;
  /** Set together with a head that switches protocols. */
  tunnel: Tunnel | undefined;
  readonly #loop: EventLoop;
  readonly #result: CallResult;
  readonly #trailers: RawResponse['trailers'] = Object.create(null);
  #head: ParsedResponseHead | undefined;
  #firstByteMs = 0;
  #isAnswered = false;
  /** The parts of the body in the current read, which the next one overwrites. */
  readonly #pieces: Buffer[] = [];
  #stream: PulledBody | undefined;
  /** Set for a long body that goes to the store. */
  #gatherer: Gatherer | undefined;
  /** Is 0 while the reader waits for a piece. */
  #unreadBytes = 0;
  #isComplete = false;
  #failure: Error | undefined;

  constructor(request: PooledCall, loop: EventLoop, result: CallResult) {
    this.request = request;
    this.#loop = loop;
    this.#result = result;
    request.body?.on('error', ignore);
    request.signal?.addEventListener('abort', this.#abort);
  }

  get hasFailed(): boolean {
    return this.#failure !== undefined;
  }

  head(head: ParsedResponseHead, firstByteMs: number): void {
    this.#firstByteMs = firstByteMs;
    if (head.status >= 200 || this.tunnel) this.#head = head;
    else this.request.onInfo?.(head.status, head.fields);
  }

  /** Reports that all bytes of a read are parsed. After the head, the caller gets its response during this call. */
  parsed(): void {
    this.#flush();
    if (!this.#head || this.#isAnswered) return;
    const { status: statusCode, fields: headers } = this.#head;
    this.#isAnswered = true;
    const body = this.#body();
    this.#result.resolve({
      statusCode,
      headers,
      body,
      trailers: this.#trailers,
      tunnel: this.tunnel,
      firstByteMs: this.#firstByteMs,
    });
  }

  data(piece: Buffer): void {
    this.#pieces.push(piece);
  }

  end(trailers: readonly string[]): void {
    this.connection = undefined;
    this.#isComplete = true;
    forEachLine(trailers, (name, value) => {
      this.#trailers[name] = [this.#trailers[name] ?? [], value].flat();
    });
    this.#flush();
    this.#gatherer?.end();
    this.#stream?.push(null);
  }

  fail(error: unknown, isReuseFailure = false): void {
    this.connection = undefined;
    if (this.#failure) return;
    this.#failure = error instanceof Error ? error : UNWANTED;
    this.#unlink();
    this.request.body?.destroy(this.#failure);
    if (!this.#head) this.#result.reject(this.#failure, isReuseFailure);
    else if (!this.#gatherer?.hasBytes) this.#stream?.destroy(this.#failure);
    else {
      // Let the reader take the gathered bytes first, so that it need not fetch them again.
      this.#gatherer.end();
      this.#loop.immediate(() => this.#stream?.destroy(this.#failure));
    }
  }

  #body(): RawResponse['body'] {
    if (this.#isComplete) {
      this.#unlink();
      const parts = this.#pieces.splice(0);
      return new WholeBody(this.request.isForStore ? ownCopy(parts) : Buffer.concat(parts));
    }
    const { length = 0 } = this.#head ?? {};
    const isGathered = this.request.isForStore && length > PIECE_BYTES;
    const stream = new PulledBody({
      // Use object mode, because a stream of bytes would join its pieces in a new buffer.
      objectMode: true,
      // Gather a piece only when the reader asks for it, so that a paused download holds none.
      highWaterMark: isGathered ? 0 : 1,
      read: () => {
        this.#unreadBytes = 0;
        stream.isAwaited = true;
        stream.emit('awaited');
        this.#gatherer?.resume();
        if (stream.isAwaited) this.connection?.resume();
      },
      destroy: (error, done) => {
        this.#unlink();
        this.connection?.destroy(error ?? UNWANTED);
        done(error);
      },
    }).on('error', ignore);
    this.#stream = stream;
    if (this.request.isForStore) stream.shortenPieces = () => this.#shortenPieces();
    if (isGathered)
      this.#gatherer = new Gatherer(length, this.#loop, {
        take: this.#push,
        isWaiting: () => this.#unreadBytes === 0,
      });
    this.#flush();
    return this.#failure ? stream.destroy(this.#failure) : stream;
  }

  #shortenPieces(): void {
    this.connection?.readLong(false);
    this.#gatherer?.end();
    this.#gatherer = undefined;
  }

  /** Passes on the body in the current read. */
  #flush(): void {
    if (!this.#stream || this.#pieces.length === 0) return;
    const parts = this.#pieces.splice(0);
    if (this.#gatherer) for (const part of parts) this.#gatherer.add(part);
    else this.#push(this.request.isForStore ? pooledCopy(parts) : Buffer.concat(parts));
  }

  readonly #push = (piece: Buffer): void => {
    this.#unreadBytes += Math.max(piece.length, UNREAD_BYTES.leastOfPiece);
    if (this.#stream) this.#stream.isAwaited = false;
    const isFull = !this.#stream?.push(piece) && this.#unreadBytes >= UNREAD_BYTES.most;
    if (isFull || (this.#gatherer && this.#unreadBytes > 0)) this.connection?.pause();
  };

  readonly #abort = (): void => {
    const { reason } = this.request.signal ?? {};
    const error = reason instanceof Error ? reason : UNWANTED;
    if (this.#stream) this.#stream.destroy(error);
    else if (this.connection) this.connection.destroy(error);
    else if (!this.#isComplete) this.fail(error);
  };

  #unlink(): void {
    this.request.signal?.removeEventListener('abort', this.#abort);
  }
}

const ignore = (): void => undefined;
