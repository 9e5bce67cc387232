import { EventEmitter } from 'node:events';
import { flat } from '../messages/head-text.ts';
import { bodiless, type HttpResponse, headerOf } from '../messages/messages.ts';
import type { Transit } from '../messages/transit.ts';
import { isGrpc } from '../semantics/media-types.ts';
import { responseBlock } from './fields.ts';
import { EMPTY, FLAG, frameOf, TYPE } from './frames.ts';
import type { Sender } from './sender.ts';
import type { Stream, StreamWriter } from './stream.ts';

/** Unsent body bytes at which the writer should wait for `drain`. */
const UNSENT_MAX = 32 * 1024;

export interface ResponseOwner {
  /** Sends RST_STREAM. */
  reset(stream: Stream): void;
  /** Sets `Stream.heldBytes`. */
  hold(stream: Stream, bytes: number): void;
}

/** A response that is written piece by piece to an HTTP/2 stream. The pieces are queued without a copy. */
export class Http2Response extends EventEmitter implements HttpResponse, StreamWriter {
  headersSent = false;
  destroyed = false;
  writableFinished = false;
  writableNeedDrain = false;
  shouldKeepAlive = false;
  readonly #stream: Stream;
  readonly #sender: Sender;
  readonly #owner: ResponseOwner;
  #omitsBody: boolean;
  /** The header block that ends the stream: the trailers, or the head of a response without a body. */
  #lastBlock: Buffer | undefined;
  #unsent = 0;

  constructor(stream: Stream, sender: Sender, isHead: boolean, owner: ResponseOwner) {
    super();
    this.#stream = stream;
    this.#sender = sender;
    this.#omitsBody = isHead;
    this.#owner = owner;
  }

  get connectionBytes(): number {
    return this.#sender.sentBytes;
  }

  writeContinue(): void {
    this.#writeInterim(100, []);
  }

  writeProcessing(): void {
    this.#writeInterim(102, []);
  }

  writeEarlyHints(hints: Record<string, string | string[]>): void {
    this.#writeInterim(103, flat(hints));
  }

  writeHead(status: number, fields: readonly string[] = []): this {
    if (this.headersSent) throw new Error('the response head was already sent');
    const field = (name: string) => headerOf({ rawHeaders: fields }, name);
    const block = responseBlock(
      field('date') ? fields : [...fields, 'date', new Date().toUTCString()],
      status,
    );
    // gRPC clients accept a status in the head only if the same frame ends the stream ("trailers-only").
    this.#omitsBody ||=
      bodiless(status) || (isGrpc(field('content-type')) && field('grpc-status') !== undefined);
    this.headersSent = true;
    if (!this.destroyed) this.#owner.hold(this.#stream, 0);
    if (this.#omitsBody) this.#lastBlock = block;
    else this.#send(TYPE.headers, 0, block);
    return this;
  }

  write(bytes: Uint8Array): boolean {
    if (this.destroyed || this.writableFinished) return false;
    if (this.#omitsBody || bytes.length === 0) return !this.writableNeedDrain;
    this.#send(TYPE.data, 0, bytes);
    return this.#count(bytes.length);
  }

  get takesExtents(): boolean {
    return !this.destroyed && !this.writableFinished && !this.#omitsBody;
  }

  writeExtent(transit: Transit, isLast = false): void {
    const frame = frameOf(TYPE.data, isLast ? FLAG.endStream : 0, this.#stream.id);
    this.writableFinished = isLast;
    this.#sender.enqueue(this.#stream, { ...frame, transit });
    this.#sender.flushSoon();
    this.#count(transit.left);
  }

  addTrailers(trailers: Record<string, string | string[]>): void {
    if (!this.#omitsBody) this.#lastBlock = responseBlock(flat(trailers));
  }

  end(body: Uint8Array | string = EMPTY): void {
    const bytes = typeof body === 'string' ? Buffer.from(body) : body;
    if (!this.headersSent) this.writeHead(200);
    if (this.#lastBlock) {
      this.write(bytes);
      this.#send(TYPE.headers, FLAG.endStream, this.#lastBlock);
    } else this.#send(TYPE.data, FLAG.endStream, bytes);
    this.writableFinished = true;
  }

  /** Resets the stream after the bytes that can be sent now, so that the client detects a truncated body. */
  destroy(): void {
    this.#sender.flush();
    if (!this.destroyed) this.#owner.reset(this.#stream);
  }

  sent(bytes: number): void {
    this.#unsent -= bytes;
    if (!this.writableNeedDrain || this.#unsent >= UNSENT_MAX) return;
    this.writableNeedDrain = false;
    this.#emitSoon('drain');
  }

  closed(): void {
    this.destroyed = true;
    this.#emitSoon('close');
  }

  #count(bytes: number): boolean {
    this.#unsent += bytes;
    this.writableNeedDrain = this.#unsent >= UNSENT_MAX;
    return !this.writableNeedDrain;
  }

  /** Listeners must not run while the sender goes through its queues. */
  #emitSoon(event: 'drain' | 'close'): void {
    process.nextTick(() => this.emit(event));
  }

  #writeInterim(status: number, fields: readonly string[]): void {
    if (!this.headersSent) this.#send(TYPE.headers, 0, responseBlock(fields, status));
  }

  #send(type: number, flags: number, payload: Uint8Array): void {
    if (this.destroyed || this.writableFinished) return;
    if (type === TYPE.data) this.#owner.hold(this.#stream, Math.max(0, this.#unsent) + payload.length);
    this.#sender.enqueue(this.#stream, frameOf(type, flags, this.#stream.id, payload));
    this.#sender.flushSoon();
  }
}
