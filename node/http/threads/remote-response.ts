import { EventEmitter } from 'node:events';
import { validateHeaderName, validateHeaderValue } from 'node:http';
import type { BegunFile, HttpResponse } from '../messages/messages.ts';
import type { Transit } from '../messages/transit.ts';
import { forEachLine } from '../semantics/fields.ts';
import { lendExtent } from './lent-extents.ts';
import type { Link, LinkFrame, NamedFields, RelayedRequest } from './link.ts';

/** Bytes that may be written before the client's thread must confirm that it has sent them. */
const WINDOW_BYTES = 64 * 1024;
/** Each write counts as at least this many bytes, because tiny buffers take much more memory than their length. */
const WRITE_BYTES_MIN = 512;

/** A response in the main thread to a client of another thread. */
export class RemoteResponse extends EventEmitter implements HttpResponse {
  readonly req: RelayedRequest;
  readonly isRelayed = true;
  readonly begun: BegunFile | undefined;
  headersSent: boolean;
  destroyed = false;
  writableFinished = false;
  writableNeedDrain = false;
  shouldKeepAlive: boolean;
  isQueued: boolean;
  readonly #link: Link;
  readonly #channel: number;
  #unconfirmedBytes = 0;

  constructor(link: Link, channel: number, request: RelayedRequest) {
    super();
    this.req = request;
    this.begun = request.begun;
    this.headersSent = request.begun !== undefined;
    this.shouldKeepAlive = request.shouldKeepAlive;
    this.isQueued = request.isQueued;
    this.#link = link;
    this.#channel = channel;
    link.channels.set(channel, (frame) => this.#receive(frame));
  }

  writeContinue(): void {
    this.#link.send(['continue', this.#channel]);
  }

  writeProcessing(): void {
    this.#link.send(['processing', this.#channel]);
  }

  writeEarlyHints(hints: NamedFields): void {
    this.#link.send(['hints', this.#channel, hints]);
  }

  /** Throws if a header is invalid, so that the caller can still send another response. */
  writeHead(status: number, fields: string[]): this {
    forEachLine(fields, (name, value) => {
      validateHeaderName(name);
      validateHeaderValue(name, value);
    });
    this.headersSent = true;
    if (!this.begun) this.#link.send(['head', this.#channel, status, fields, this.shouldKeepAlive]);
    return this;
  }

  write(bytes: Uint8Array): boolean {
    if (this.destroyed || this.writableFinished) return false;
    this.#link.send(['data', this.#channel, this.#link.copy(bytes)]);
    this.#unconfirmedBytes += Math.max(bytes.length, WRITE_BYTES_MIN);
    if (this.#unconfirmedBytes >= WINDOW_BYTES && !this.writableNeedDrain) {
      this.writableNeedDrain = true;
      this.#link.send(['wait', this.#channel]);
    }
    return !this.writableNeedDrain;
  }

  get takesExtents(): boolean {
    return !this.destroyed && !this.writableFinished;
  }

  writeExtent(transit: Transit): void {
    lendExtent(this.#link, this.#channel, transit);
  }

  addTrailers(trailers: NamedFields): void {
    this.#link.send(['trailers', this.#channel, trailers]);
  }

  end(body?: Uint8Array | string): void {
    if (!this.#link.channels.delete(this.#channel)) return;
    this.writableFinished = true;
    this.writableNeedDrain = false;
    this.#link.send(['end', this.#channel, typeof body === 'object' ? this.#link.copy(body) : body]);
  }

  destroy(): void {
    if (this.destroyed) return;
    this.destroyed = true;
    this.#link.close(this.#channel);
    process.nextTick(() => this.emit('close'));
  }

  #receive([type]: LinkFrame): void {
    if (type === 'close') {
      this.destroy();
      return;
    }
    this.isQueued = false;
    this.#unconfirmedBytes = 0;
    this.writableNeedDrain = false;
    this.emit('drain');
  }
}
