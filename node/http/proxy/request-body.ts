import { type Readable, Transform, Writable } from 'node:stream';
import { PresageError } from '../../../protocol/core/errors.ts';
import { exceeds } from '../../../protocol/core/ports/metrics.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { EdgeContext } from '../cache/context.ts';
import { nativeSignal } from '../messages/cancellation.ts';
import { whoContinues } from '../messages/expectation.ts';
import type { OriginRequest, OriginResponse } from '../origins/origin.ts';
import type { Fields } from '../semantics/fields.ts';

/** Bytes that an upload must send within each period of the limit `request.progress`. */
const PROGRESS_BYTES = 64 * 1024;
/** Wait for `100 Continue` from the origin, which may ignore Expect, real ms. */
const CONTINUE_MS = 1_000;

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
  readonly #context: EdgeContext;
  readonly #exchange: Exchange;
  readonly #body: Readable;
  /** The reason for the abort, `HTTP_BODY_LIMIT`. */
  #failure: PresageError | undefined;
  /** Whether the client waits for `100 Continue`. */
  #isHeldBack: boolean;
  #bytes = 0;
  #cancelDeadline: (() => void) | undefined;
  #progress = { bytes: 0, at: 0 };

  /** Throws `HTTP_BODY_LIMIT`. */
  constructor(context: EdgeContext, exchange: Exchange) {
    const { request, permit } = exchange;
    if (exceeds(context.limits.body, Number(request.lines('content-length')[0] ?? 0)))
      throw tooLarge(context);
    const stream = context.streams.open('uploads', permit);
    this.#context = context;
    this.#exchange = exchange;
    this.#isHeldBack = whoContinues({ rawHeaders: request.raw }) === 'origin';
    this.#body = bodyOf(exchange, (bytes) => {
      stream.count('in', bytes);
      this.#received(bytes);
    });
    this.#restartDeadline();
    // The body flows while the origin takes it, and then waits only for the client.
    let endWait: (() => void) | undefined;
    const awaitClient = (isAwaited: boolean) => {
      endWait?.();
      endWait = isAwaited && !this.#body.destroyed ? permit.stopwatch?.begin('client') : undefined;
    };
    for (const event of ['resume', 'pause', 'end'])
      this.#body.on(event, () => awaitClient(!this.#body.isPaused() && !this.isComplete));
    this.#body.once('close', () => {
      awaitClient(false);
      stream.close();
      this.#cancelDeadline?.();
    });
  }

  /** Whether all of the body has been passed on. Its end may be reported later than its last byte. */
  get isComplete(): boolean {
    return (
      this.#body.readableEnded || this.#bytes === Number(this.#exchange.request.lines('content-length')[0])
    );
  }

  /** Sends a request with this body. Throws `HTTP_BODY_LIMIT` or `ORIGIN_*`. */
  async send(request: OriginRequest): Promise<OriginResponse> {
    const { origin, clock } = this.#context.deps;
    // Ask for the body at once in a sign-in. A refusal without it would close the connections that the sign-in needs.
    if (request.signIn) this.#continue();
    const headers = [...request.headers];
    const [length] = this.#exchange.request.lines('content-length');
    if (length) headers.push(['content-length', length]);
    if (this.#isHeldBack) headers.push(['expect', '100-continue']);
    const cancel = this.#isHeldBack ? clock.after(CONTINUE_MS, () => this.#continue()) : undefined;
    const interim = (status: number, fields: Fields) =>
      status === 100 ? this.#continue() : this.#exchange.interim(status, fields);
    try {
      const response = await origin.fetch({ ...request, headers, interim, body: this.#body });
      // Ask for the body after an early success, because the origin may read it while it responds.
      if (response.status < 300) this.#continue();
      return response;
    } catch (error) {
      throw this.#failure ?? error;
    } finally {
      cancel?.();
    }
  }

  #continue(): void {
    if (this.#isHeldBack) this.#exchange.interim(100, []);
    this.#isHeldBack = false;
  }

  #received(bytes: number): void {
    const { limits, deps } = this.#context;
    // Send 100 even if the client has not waited for it, or Node would reset the connection after a refusal.
    this.#continue();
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
    this.#failure = failure;
    this.#exchange.permit.abandon();
  }
}

const tooLarge = ({ limits }: EdgeContext) =>
  new PresageError('HTTP_BODY_LIMIT', `the body is larger than ${limits.body.max} bytes`, { status: 413 });
