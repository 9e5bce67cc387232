import { Readable } from 'node:stream';
import type { Dispatcher } from 'undici';
import { PresageError } from '../../../protocol/errors.ts';
import type { OriginCall, RawResponse } from './call.ts';
import { WholeBody } from './origin-body.ts';

/** Shared reason for aborts, which saves a stack trace for each. */
const UNWANTED = new PresageError('CANCELLED', 'nobody reads the response');
const NO_BYTES = Buffer.alloc(0);

export interface PooledCall extends OriginCall {
  readonly headersTimeout: number;
  readonly servername: string;
  /** Receives interim responses. */
  readonly onInfo: ((status: number, headers: string[]) => void) | undefined;
}

/** Sends a request. Resolves with the head, and with as much of the body as has arrived with it. `reset` closes the connection afterwards. */
export function dispatch(pool: Dispatcher, call: PooledCall, reset?: true): Promise<RawResponse> {
  const { method, path, headers, body, headersTimeout, servername, signal } = call;
  const options = { method, path, headers, body, headersTimeout, servername, reset };
  return new Promise((resolve, reject) => {
    if (signal?.aborted) reject(signal.reason);
    else pool.dispatch(options as Dispatcher.DispatchOptions, new Receiver(call, resolve, reject));
  });
}

class Receiver implements Dispatcher.DispatchHandler {
  readonly #call: PooledCall;
  readonly #resolve: (response: RawResponse) => void;
  readonly #reject: (error: unknown) => void;
  readonly #trailers: RawResponse['trailers'] = {};
  #controller: Dispatcher.DispatchController | undefined;
  #hasHead = false;
  /** The pieces that have arrived with the head. Later ones go to the stream. */
  readonly #pieces: Buffer[] = [];
  #stream: Readable | undefined;
  #isComplete = false;
  #failure: Error | undefined;

  constructor(call: PooledCall, resolve: (response: RawResponse) => void, reject: (error: unknown) => void) {
    this.#call = call;
    this.#resolve = resolve;
    this.#reject = reject;
    call.signal?.addEventListener('abort', this.#abort);
  }

  onRequestStart(controller: Dispatcher.DispatchController): void {
    this.#controller = controller;
    if (this.#failure) controller.abort(this.#failure);
  }

  onResponseStart(controller: Dispatcher.DispatchController, statusCode: number): void {
    const headers = (controller.rawHeaders as Buffer[]).map((bytes) => bytes.toString('latin1'));
    if (statusCode < 200) {
      this.#call.onInfo?.(statusCode, headers);
      return;
    }
    this.#hasHead = true;
    // By then, the parser has passed on everything that it has received.
    void Promise.resolve().then(() =>
      this.#resolve({ statusCode, headers, body: this.#body(), trailers: this.#trailers }),
    );
  }

  onResponseData(controller: Dispatcher.DispatchController, piece: Buffer): void {
    if (!this.#stream) this.#pieces.push(piece);
    else if (!this.#stream.push(piece)) controller.pause();
  }

  onResponseEnd(_controller: Dispatcher.DispatchController, trailers: object): void {
    this.#isComplete = true;
    Object.assign(this.#trailers, trailers);
    this.#stream?.push(null);
  }

  onResponseError(_controller: Dispatcher.DispatchController | null, error: Error): void {
    this.#failure ??= error;
    this.#unlink();
    this.#call.body?.on('error', ignore).destroy(error);
    if (this.#hasHead) this.#stream?.destroy(error);
    else this.#reject(error);
  }

  #body(): RawResponse['body'] {
    const pieces = this.#pieces;
    if (this.#isComplete) {
      this.#unlink();
      return new WholeBody(pieces.length > 1 ? Buffer.concat(pieces) : (pieces[0] ?? NO_BYTES));
    }
    const stream = new Readable({
      read: () => this.#controller?.resume(),
      destroy: (error, done) => {
        this.#unlink();
        if (!this.#isComplete) this.#controller?.abort(error ?? UNWANTED);
        done(error);
      },
    }).on('error', ignore);
    this.#stream = stream;
    for (const piece of pieces.splice(0)) stream.push(piece);
    return this.#failure ? stream.destroy(this.#failure) : stream;
  }

  readonly #abort = (): void => {
    const { reason } = this.#call.signal ?? {};
    const error = reason instanceof Error ? reason : UNWANTED;
    if (this.#stream) this.#stream.destroy(error);
    else if (!this.#controller) this.onResponseError(null, error);
    else if (!this.#isComplete) this.#controller.abort(error);
  };

  #unlink(): void {
    this.#call.signal?.removeEventListener('abort', this.#abort);
  }
}

const ignore = (): void => undefined;
