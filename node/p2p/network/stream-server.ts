import type { Stream } from '@libp2p/interface';
import { coded, type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import type { SendPart, StreamProtocol } from '../../../protocol/core/ports/streams.ts';
import { PEER_FACTOR, type StreamSlots } from './call-slots.ts';
import {
  BUSY,
  CALL,
  CANCEL,
  type FrameWriter,
  frameReader,
  frameWriter,
  PART,
  type Payload,
  REFUSAL_BYTES,
  REFUSED,
  REPLY,
  TELL,
} from './frames.ts';

/** Maximum unsent replies in addition to the calls in progress. Above it, the server stops reading requests. */
const PENDING_FRAMES = 64;

export interface StreamServerDeps {
  readonly slots: StreamSlots;
  /** Calls the handler. Returns `undefined` if none is registered yet. */
  readonly answer: (
    request: Uint8Array,
    signal: AbortSignal,
    send: SendPart,
  ) => Promise<Uint8Array | undefined> | undefined;
  readonly received: (bytes: number) => void;
  readonly answered: (result: ErrorCode | 'OK') => void;
  readonly violation: (error: PresageError) => void;
}

/** Serves the calls on one request stream. Sends replies in the order in which they are ready. */
export function serveStream(stream: Stream, spec: StreamProtocol, deps: StreamServerDeps): void {
  new StreamServer(stream, spec, deps).listen();
}

class StreamServer {
  readonly #stream: Stream;
  readonly #spec: StreamProtocol;
  readonly #deps: StreamServerDeps;
  readonly #writer: FrameWriter;
  readonly #working = new Map<number, AbortController>();
  /** Releases the slot of the request that is still arriving. */
  #releaseArriving: (() => void) | undefined;
  #isOpen = true;

  constructor(stream: Stream, spec: StreamProtocol, deps: StreamServerDeps) {
    this.#stream = stream;
    this.#spec = spec;
    this.#deps = deps;
    this.#writer = frameWriter(stream, (error) => this.#fail(error));
  }

  listen(): void {
    const stream = this.#stream;
    const { maxBytes } = this.#spec.request;
    const limits: Record<number, number> = { [CALL]: maxBytes, [TELL]: maxBytes, [CANCEL]: 0 };
    const reader = frameReader({
      limit: (kind) => limits[kind],
      begin: (call, kind, bytes) => kind === CANCEL || this.#reserve(call, bytes),
      end: (call, kind, payload) => {
        if (kind === CANCEL) this.#working.get(call)?.abort();
        else void this.#work(call, payload, kind === CALL);
      },
    });
    stream.addEventListener('message', (event) => {
      if (!this.#isOpen) return;
      this.#deps.received(event.data.byteLength);
      try {
        reader.push(event.data);
      } catch (thrown) {
        this.#deps.violation(coded(thrown, 'WIRE_SCHEMA'));
        this.#fail(thrown);
      }
    });
    stream.addEventListener('close', () => this.#closed());
    stream.addEventListener('remoteCloseWrite', () => {
      stream.close().catch((error: unknown) => this.#fail(error));
    });
    // The event may have fired before the listener was added.
    if (stream.status !== 'open') this.#closed();
  }

  /** Takes a slot before memory is allocated for the request. Refuses the call if none is free. */
  #reserve(call: number, bytes: number): boolean {
    if (this.#working.has(call)) throw new PresageError('WIRE_SCHEMA', 'a call number is used twice');
    this.#releaseArriving = this.#deps.slots.take(bytes);
    if (this.#releaseArriving) return true;
    this.#deps.answered('PEER_BUSY');
    this.#send(call, BUSY, new Uint8Array());
    return false;
  }

  async #work(call: number, request: Uint8Array, wantsReply: boolean): Promise<void> {
    const release = this.#releaseArriving;
    this.#releaseArriving = undefined;
    const controller = new AbortController();
    this.#working.set(call, controller);
    const done = () => {
      this.#working.delete(call);
      release?.();
    };
    const sendPart: SendPart = (bytes) => new Promise((sent) => this.#send(call, PART, bytes, sent));
    try {
      const reply = await this.#deps.answer(request, controller.signal, sendPart);
      if (reply && reply.length > this.#spec.reply.maxBytes)
        throw new PresageError('WIRE_TOO_LARGE', `reply of ${reply.length} bytes is too large`);
      this.#deps.answered(reply ? 'OK' : 'PEER_BUSY');
      if (!wantsReply || controller.signal.aborted) done();
      else this.#send(call, reply ? REPLY : BUSY, reply ?? new Uint8Array(), done);
    } catch (thrown) {
      const { code, message } = coded(thrown);
      this.#deps.answered(code);
      // Messages of unexpected errors could reveal internal details, so send only the code.
      const text = code === 'INTERNAL' ? code : `${code} ${message}`;
      this.#send(call, REFUSED, Buffer.from(text).subarray(0, REFUSAL_BYTES), done);
    }
  }

  #send(call: number, kind: number, payload: Payload, done?: () => void): void {
    if (!this.#isOpen) {
      done?.();
      return;
    }
    this.#writer.push(call, kind, payload, () => {
      done?.();
      this.#applyBackpressure();
    });
    this.#applyBackpressure();
  }

  #applyBackpressure(): void {
    const stream = this.#stream;
    // A microtask, because libp2p 3.3 undoes a `pause()` that is called during `resume()`.
    queueMicrotask(() => {
      if (!this.#isOpen || stream.readStatus === 'closed' || stream.readStatus === 'closing') return;
      if (this.#writer.pending > PEER_FACTOR * this.#spec.concurrency + PENDING_FRAMES) stream.pause();
      else stream.resume();
    });
  }

  #fail(thrown: unknown): void {
    if (!this.#isOpen) return;
    this.#closed();
    this.#stream.abort(coded(thrown, 'WIRE_SCHEMA'));
  }

  #closed(): void {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    this.#releaseArriving?.();
    this.#deps.slots.close();
    for (const controller of this.#working.values()) controller.abort();
  }
}
