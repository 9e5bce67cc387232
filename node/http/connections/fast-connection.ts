import type { Server, Socket } from 'node:net';
import { FastResponse, type ResponseHost } from './fast-response.ts';
import type { HttpRequest, HttpResponse } from './messages.ts';
import { HEADER_BYTES_MAX, HEADERS_TIMEOUT_MS, readHead } from './request-head.ts';
import { readIntoSharedBuffer, type SocketReader } from './shared-buffer.ts';

/** Maximum size of a memoized request, bytes. Longer requests are parsed each time. */
const KNOWN_BYTES_MAX = 1024;
/**
 * Idle timeout after the client has closed its side, real ms. A few clients still read the response, but most have
 * left, which only a write would reveal.
 */
const HALF_CLOSED_MS = 750;

export interface FastConnectionDeps {
  readonly handle: (message: HttpRequest, response: HttpResponse) => void;
  /** Sends the prepared response for a memoized request with exactly this text. Returns false if there is none. */
  readonly serveRepeated: (text: string, host: ResponseHost) => boolean;
  /** Hands the connection to Node's server permanently, with the bytes that are not processed yet. */
  readonly handOver: (bytes: Buffer) => void;
  /** Reports that the client sent no first request in time, or was idle later. */
  readonly timedOut: (phase: 'head' | 'idle') => void;
  /** Idle timeout, real ms. */
  readonly clientTimeoutMs: number;
}

/**
 * An HTTP/1.1 connection that serves plain GET and HEAD requests without Node's parser and response objects, which cost
 * more than the rest of a hit. The first request of any other kind moves the connection to Node's server. Pipelined
 * requests are served one at a time.
 */
export class FastConnection implements ResponseHost {
  readonly socket: Socket;
  readonly persistence: string;
  readonly #deps: FastConnectionDeps;
  readonly #reader: SocketReader;
  /** The response in progress. */
  #response: FastResponse | undefined;
  /** Bytes that are received but not parsed yet. */
  #rest: Buffer | undefined;
  #reading = false;
  #halfClosed = false;
  #retired = false;
  #begun = false;

  constructor(accepted: Socket, server: Server, deps: FastConnectionDeps) {
    this.#deps = deps;
    this.#reader = readIntoSharedBuffer(accepted, server, this.#received);
    const { socket } = this.#reader;
    this.socket = socket;
    this.persistence = `Connection: keep-alive\r\nKeep-Alive: timeout=${Math.floor(deps.clientTimeoutMs / 1000)}\r\n`;
    socket.setTimeout(Math.min(HEADERS_TIMEOUT_MS, deps.clientTimeoutMs));
    socket.on('end', this.#ended);
    socket.on('drain', this.#drained);
    socket.on('timeout', this.#timedOut);
    socket.on('error', ignore);
    socket.on('close', this.#closed);
    socket.resume();
  }

  /** Whether no response is in progress here; Node's server may have one, once it has the connection. */
  get idle(): boolean {
    return !this.#response;
  }

  /** Processes bytes that were read before this object took over the connection. */
  receive(bytes: Buffer): void {
    this.#received(bytes, bytes.length);
  }

  /** Makes the next response the last one, with `Connection: close`. */
  retire(): void {
    this.#retired = true;
  }

  sendWhole(bytes: Buffer): void {
    this.socket.write(bytes);
    this.finished();
  }

  finished(): void {
    const { socket } = this;
    const last = this.#response?.shouldKeepAlive === false;
    this.#response = undefined;
    if (last) socket.destroySoon();
    else if (this.#halfClosed && !this.#rest) socket.end();
    // Backpressure: read no further requests while the client is not reading its responses.
    else if (!this.#reading && !socket.writableNeedDrain) this.#resume();
  }

  readonly #received = (inbox: Buffer, length: number): void => {
    if (!this.#rest && !this.#response && !this.socket.writableNeedDrain) {
      const known = this.#begun && length <= KNOWN_BYTES_MAX && !this.socket.writableEnded;
      if (known && !this.#retired && this.#serveRepeated(inbox.toString('latin1', 0, length))) return;
      this.#rest = Buffer.from(inbox.subarray(0, length));
      this.#read();
      return;
    }
    const chunk = inbox.subarray(0, length);
    this.#rest = this.#rest ? Buffer.concat([this.#rest, chunk]) : Buffer.from(chunk);
    if (!this.#response && !this.socket.writableNeedDrain) this.#read();
    else if (this.#rest.length > HEADER_BYTES_MAX) this.socket.pause();
  };

  #serveRepeated(text: string): boolean {
    this.#reading = true;
    const served = this.#deps.serveRepeated(text, this);
    this.#reading = false;
    return served;
  }

  #resume(): void {
    if (this.socket.isPaused()) this.socket.resume();
    if (this.#rest) this.#read();
  }

  /** Serves buffered requests until a response has to wait or Node's server takes over. */
  #read(): void {
    this.#reading = true;
    while (this.#rest && !this.#response && !this.socket.writableNeedDrain && !this.socket.writableEnded) {
      const bytes = this.#rest;
      const head = readHead(bytes);
      if (!head) {
        this.#handOver(bytes);
        return;
      }
      const whole = head.length === bytes.length;
      this.#rest = whole ? undefined : bytes.subarray(head.length);
      if (!this.#begun) {
        this.#begun = true;
        this.socket.setTimeout(this.#deps.clientTimeoutMs);
      }
      const response = new FastResponse(this, head.method === 'HEAD');
      response.shouldKeepAlive = !this.#retired;
      this.#response = response;
      const message: HttpRequest = {
        method: head.method,
        url: head.target,
        rawHeaders: head.raw,
        httpVersionMajor: 1,
        complete: true,
        readableEnded: true,
        socket: this.socket,
        text: whole && bytes.length <= KNOWN_BYTES_MAX ? bytes.toString('latin1') : undefined,
      };
      this.#deps.handle(message, response);
    }
    this.#reading = false;
  }

  #handOver(bytes: Buffer): void {
    const { socket } = this;
    this.#rest = undefined;
    this.#reader.leave();
    socket.off('end', this.#ended);
    socket.off('drain', this.#drained);
    socket.off('timeout', this.#timedOut);
    socket.off('error', ignore);
    socket.off('close', this.#closed);
    // The `end` event has already fired, so Node's server would wait for it forever.
    if (this.#halfClosed) socket.destroy();
    else this.#deps.handOver(bytes);
  }

  readonly #ended = (): void => {
    this.#halfClosed = true;
    if (!this.#response && !this.#rest) this.socket.end();
    else if (!this.socket.writableNeedDrain) this.socket.setTimeout(HALF_CLOSED_MS);
  };

  readonly #drained = (): void => {
    if (this.#response) this.#response.emit('drain');
    else this.#resume();
  };

  readonly #timedOut = (): void => {
    if (!this.#halfClosed) this.#deps.timedOut(this.#begun ? 'idle' : 'head');
    this.socket.destroy();
  };

  readonly #closed = (): void => {
    const response = this.#response;
    this.#response = undefined;
    this.#rest = undefined;
    response?.emit('close');
  };
}

const ignore = (): void => undefined;
