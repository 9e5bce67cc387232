import { type Readable, Transform, Writable } from 'node:stream';
import { PresageError } from '../../../protocol/errors.ts';
import { exceeds } from '../../../protocol/ports/metrics.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { EdgeContext } from '../cache/context.ts';
import { nativeSignal } from '../messages/cancellation.ts';

/** Bytes that an upload must send within each period of the limit `request.progress`. */
const PROGRESS_BYTES = 64 * 1024;

/**
 * Returns the body of a request, with backpressure. It can be destroyed without closing the client's
 * connection. `received` is called before each piece is passed on.
 */
export function bodyOf({ pipeBody, permit }: Exchange, received: (bytes: number) => void): Readable {
  const body = new Transform({
    transform(piece: Buffer, _encoding, done) {
      received(piece.length);
      done(null, permit.signal.aborted ? undefined : piece);
    },
    signal: nativeSignal(permit.signal),
  });
  body.on('error', () => undefined);
  pipeBody(body);
  body.once('close', () => {
    // Many clients read an early response only after they have sent the whole body.
    if (!body.writableEnded) pipeBody(new Writable({ write: (_piece, _encoding, done) => done() }));
  });
  return body;
}

/** A request body on its way to the origin. Aborts the origin request if the body is too large or too slow. */
export class Upload {
  readonly body: Readable;
  /** The reason for the abort, `HTTP_BODY_LIMIT`. */
  failure: PresageError | undefined;
  readonly #context: EdgeContext;
  readonly #abort: () => void;
  #bytes = 0;
  #cancelDeadline: (() => void) | undefined;
  #progress = { bytes: 0, at: 0 };

  /** Throws `HTTP_BODY_LIMIT` or `HTTP_OVERLOADED`. */
  constructor(context: EdgeContext, exchange: Exchange) {
    const { request, permit } = exchange;
    if (exceeds(context.limits.body, Number(request.lines('content-length')[0] ?? 0)))
      throw tooLarge(context);
    const stream = context.streams.open('uploads', permit.signal);
    this.#context = context;
    this.#abort = permit.abandon;
    this.body = bodyOf(exchange, (bytes) => {
      stream.count('in', bytes);
      this.#received(bytes);
    });
    this.#restartDeadline();
    this.body.once('close', () => {
      stream.close();
      this.#cancelDeadline?.();
    });
  }

  #received(bytes: number): void {
    const { limits, deps } = this.#context;
    this.#bytes += bytes;
    limits.progress.record(Math.round(deps.clock.monotonic() - this.#progress.at));
    if (exceeds(limits.body, this.#bytes)) this.#fail(tooLarge(this.#context));
    else if (this.#bytes - this.#progress.bytes >= PROGRESS_BYTES) this.#restartDeadline();
  }

  #restartDeadline(): void {
    const { limits, deps } = this.#context;
    this.#progress = { bytes: this.#bytes, at: deps.clock.monotonic() };
    this.#cancelDeadline?.();
    this.#cancelDeadline = deps.clock.after(limits.progress.max, () => {
      limits.progress.reject();
      this.#fail(new PresageError('HTTP_BODY_LIMIT', 'the body arrives too slowly', { status: 408 }));
    });
  }

  #fail(failure: PresageError): void {
    this.failure = failure;
    this.#abort();
  }
}

const tooLarge = ({ limits }: EdgeContext) =>
  new PresageError('HTTP_BODY_LIMIT', `the body is larger than ${limits.body.max} bytes`, { status: 413 });
