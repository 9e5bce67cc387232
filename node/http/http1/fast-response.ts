import type { Socket } from 'node:net';
import { fieldLines, flat, headText } from '../messages/head-text.ts';
import { bodiless, type HttpResponse } from '../messages/messages.ts';
import type { Transit } from '../messages/transit.ts';
import { writeJoined } from '../messages/write-buffers.ts';
import { forEachLine } from '../semantics/fields.ts';
import { pump } from './pump.ts';

/** The `persistence` of the last response on a connection. */
export const CLOSE = 'Connection: close\r\n';

/** The connection that sends a response. */
export interface ResponseHost {
  readonly socket: Socket;
  /** The serialized Connection and Keep-Alive headers. */
  readonly persistence: string;
  /** The response that gets the events of the socket. Only the one whose turn it is listens to them. */
  listening: FastResponse | undefined;
  /** Marks the response as complete. The connection then reads the next request, or closes. */
  finished(keepAlive: boolean): void;
}

type ResponseEvent = 'drain' | 'close';

interface Listening {
  readonly event: ResponseEvent;
  readonly listener: () => void;
  readonly isOnce: boolean;
}

/** A response on a `FastConnection`. The body is chunked unless Content-Length is given (RFC 9112 §6). */
export class FastResponse implements HttpResponse {
  headersSent = false;
  writableFinished = false;
  shouldKeepAlive: boolean;
  readonly #host: ResponseHost;
  readonly #isHead: boolean;
  readonly #persistence: string;
  /** The serialized head, buffered until the first write of the body. */
  #head = '';
  #omitsBody = false;
  #chunked = false;
  #trailers = '';
  /** Remaining bytes of Content-Length. */
  #left: number | undefined;
  /** An `EventEmitter` would cost as much as the rest of this response. */
  #listeners: readonly Listening[] = [];

  constructor(host: ResponseHost, isHead: boolean) {
    this.#host = host;
    this.#isHead = isHead;
    this.#persistence = host.persistence;
    this.shouldKeepAlive = host.persistence !== CLOSE;
  }

  get destroyed(): boolean {
    return this.#host.socket.destroyed;
  }
  get writableNeedDrain(): boolean {
    return this.#host.socket.writableNeedDrain;
  }

  writeHead(status: number, fields: readonly string[] = []): this {
    if (this.headersSent) throw new Error('the response head was already sent');
    let dated = false;
    this.#left = undefined;
    forEachLine(fields, (name, value) => {
      if (name.length === 4 && name.toLowerCase() === 'date') dated = true;
      else if (name.length === 14 && name.toLowerCase() === 'content-length') this.#left = Number(value);
    });
    this.#omitsBody = this.#isHead || bodiless(status);
    this.#chunked = !this.#omitsBody && this.#left === undefined;
    const persistence = this.shouldKeepAlive ? this.#persistence : CLOSE;
    const date = dated ? '' : `Date: ${new Date().toUTCString()}\r\n`;
    const framing = this.#chunked ? 'Transfer-Encoding: chunked\r\n' : '';
    this.#head = `${headText(status, fields, persistence)}${date}${framing}\r\n`;
    this.headersSent = true;
    return this;
  }

  write(bytes: Uint8Array): boolean {
    const { socket } = this.#host;
    if (socket.destroyed || this.writableFinished) return false;
    if (this.#omitsBody || bytes.length === 0) return this.#flush();
    if (this.#left !== undefined) {
      this.#left -= bytes.length;
      if (this.#left < 0) {
        // The client would parse bytes beyond Content-Length as the next response.
        socket.destroy();
        return false;
      }
    }
    if (!this.#chunked) {
      if (this.#head === '') return socket.write(bytes);
      const head = this.#head;
      this.#head = '';
      return writeJoined(socket, head, bytes);
    }
    socket.cork();
    this.#flush();
    socket.write(`${bytes.length.toString(16)}\r\n`, 'latin1');
    socket.write(bytes);
    const more = socket.write('\r\n', 'latin1');
    socket.uncork();
    return more;
  }

  get takesExtents(): boolean {
    return !this.#chunked && !this.#omitsBody && !this.writableFinished;
  }

  writeExtent(transit: Transit): void {
    const { socket } = this.#host;
    const head = this.#head;
    this.#head = '';
    this.#left = (this.#left ?? 0) - transit.left;
    if (this.#left < 0) socket.destroy();
    pump(socket, head, transit);
  }

  end(body?: Uint8Array | string): void {
    const { socket } = this.#host;
    if (this.writableFinished) return;
    if (!this.headersSent)
      this.writeHead(200, ['content-length', String(body === undefined ? 0 : Buffer.byteLength(body))]);
    const bytes = typeof body === 'string' ? Buffer.from(body) : body;
    if (this.#chunked) {
      socket.cork();
      if (bytes) this.write(bytes);
      this.#flush();
      socket.write(`0\r\n${this.#trailers}\r\n`, 'latin1');
      socket.uncork();
    } else {
      if (bytes) this.write(bytes);
      this.#flush();
    }
    this.writableFinished = true;
    // A body shorter than Content-Length would leave the client waiting for the rest.
    if (!this.#omitsBody && this.#left !== undefined && this.#left > 0) socket.destroy();
    else this.#finish();
  }

  /** Sets the trailers. As in Node, they are sent only with a chunked body. */
  addTrailers(trailers: Readonly<Record<string, string | readonly string[]>>): void {
    this.#trailers = fieldLines(flat(trailers));
  }

  /** Closes the connection, so that the client can detect a truncated body. */
  destroy(): void {
    this.#host.socket.destroy();
  }

  writeProcessing(): void {
    if (!this.headersSent) this.#host.socket.write('HTTP/1.1 102 Processing\r\n\r\n', 'latin1');
  }

  writeEarlyHints(hints: Readonly<Record<string, string | readonly string[]>>): void {
    if (this.headersSent) return;
    this.#host.socket.write(`${headText(103, flat(hints), '')}\r\n`, 'latin1');
  }

  on(event: ResponseEvent, listener: () => void): void {
    this.#listen({ event, listener, isOnce: false });
  }
  once(event: ResponseEvent, listener: () => void): void {
    this.#listen({ event, listener, isOnce: true });
  }
  off(event: ResponseEvent, listener: () => void): void {
    this.#listeners = this.#listeners.filter((one) => one.event !== event || one.listener !== listener);
  }

  /** Repeats an event of the socket. */
  emit(event: ResponseEvent): void {
    const called = this.#listeners.filter((one) => one.event === event);
    this.#listeners = this.#listeners.filter((one) => one.event !== event || !one.isOnce);
    for (const { listener } of called) listener();
  }

  #listen(listening: Listening): void {
    this.#listeners = [...this.#listeners, listening];
    if (!this.writableFinished) this.#host.listening = this;
  }

  #finish(): void {
    this.#host.listening = undefined;
    this.#host.finished(this.shouldKeepAlive);
  }

  #flush(): boolean {
    if (this.#head === '') return !this.#host.socket.writableNeedDrain;
    const head = this.#head;
    this.#head = '';
    if (this.#chunked) return this.#host.socket.write(head, 'latin1');
    return this.#host.socket.write(Buffer.from(head, 'latin1'));
  }
}
