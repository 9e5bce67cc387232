import type { Socket } from 'node:net';
import type { FastRequest, Receive } from '../messages/fast-request.ts';
import { HEADER_BYTES_MAX, type HttpResponse } from '../messages/messages.ts';
import { PreparedResponse } from '../messages/prepared-response.ts';
import {
  type Load,
  REQUEST_BYTES,
  type ServedConnection,
  type SlowPath,
} from '../messages/served-connection.ts';
import { readIntoSharedBuffer } from '../messages/shared-buffer.ts';
import { signInOn } from '../messages/sign-in.ts';
import type { Timeouts } from '../messages/timeouts.ts';
import { writeJoined } from '../messages/write-buffers.ts';
import { CLOSE, FastResponse, type ResponseHost } from './fast-response.ts';
import type { Pipeline } from './pipelining.ts';
import { readHead } from './request-head.ts';

/**
 * Idle timeout after the client has closed its side, real ms. A few clients still read the response, but most have
 * left, which only a write would reveal.
 */
const HALF_CLOSED_MS = 750;

export interface FastConnectionDeps {
  readonly receive: Receive;
  readonly slowPath: SlowPath;
  readonly timeouts: Timeouts;
  /** The `persistence` of a connection that stays open. */
  readonly keepAlive: string;
  readonly pipelineOf: (socket: Socket) => Pipeline;
  /** Takes over a plain connection that starts with the preface of HTTP/2 (RFC 9113 §3.3). */
  readonly serveHttp2: (socket: Socket, bytes: Buffer) => ServedConnection;
}

/**
 * An HTTP/1.1 connection that serves plain GET and HEAD requests without Node's parser and response objects, which cost
 * more than the rest of a hit. The first request of any other kind moves the connection to Node's server. Requests that
 * are pipelined behind a miss start at once, and their responses are sent in order.
 */
export class FastConnection implements ResponseHost, ServedConnection {
  readonly socket: Socket;
  persistence: string;
  listening: FastResponse | undefined;
  readonly #deps: FastConnectionDeps;
  readonly #stopReading: () => void;
  /** Set once the connection is handed over. */
  #successor: ServedConnection | undefined;
  /** Bytes that are received but not parsed yet. */
  #rest: Buffer | undefined;
  /** The miss whose response may be sent now. */
  #current: { readonly target: string; readonly response: HttpResponse } | undefined;
  #pipeline: Pipeline | undefined;
  #reading = false;
  #halfClosed = false;
  #begun = false;
  /** Start of a measured wait for the next request: the first one, or one after a miss. Hits save the clock reading. */
  #waitingSince: number | undefined = performance.now();

  constructor(socket: Socket, deps: FastConnectionDeps) {
    this.socket = socket;
    this.persistence = deps.keepAlive;
    this.#deps = deps;
    // These bytes have arrived together with a PROXY header.
    this.#rest = socket.readableLength > 0 ? socket.read() : undefined;
    this.#stopReading = readIntoSharedBuffer(socket, this.#received);
    socket.allowHalfOpen = true;
    socket.setTimeout(deps.timeouts.head.max);
    socket.on('end', this.#ended);
    socket.on('drain', this.#drained);
    socket.on('close', () => this.listening?.emit('close'));
    socket.on('timeout', this.#timedOut);
    socket.on('error', this.#failed);
    socket.resume();
    this.#read();
  }

  get idle(): boolean {
    return this.socket.writableLength === 0 && (this.#successor?.idle ?? !this.#responding);
  }

  get load(): Load {
    const requests = (this.#current ? 1 : 0) + (this.#pipeline?.size ?? 0);
    return (
      this.#successor?.load ?? {
        bytes: this.socket.writableLength + REQUEST_BYTES * requests,
        hasWrite: false,
      }
    );
  }

  retire(): void {
    this.persistence = CLOSE;
    this.#successor?.retire();
  }

  finished(keepAlive: boolean): void {
    if (this.#responding) this.#waitingSince = performance.now();
    this.#current = undefined;
    if (!keepAlive) this.socket.destroySoon();
    else if (this.#halfClosed && !this.#rest && !this.#responding) this.socket.end();
    else if (!this.#reading) this.#resume();
  }

  get #responding(): boolean {
    return this.#current !== undefined || Boolean(this.#pipeline?.size);
  }

  /** Whether the next request may be served. It must wait while the client is not reading its responses. */
  get #isReady(): boolean {
    return !this.#responding && !this.socket.writableNeedDrain && this.socket.writable;
  }

  readonly #received = (inbox: Buffer, length: number): void => {
    const chunk = inbox.subarray(0, length);
    this.#rest = this.#rest ? Buffer.concat([this.#rest, chunk]) : chunk;
    this.#read();
    // Copy the unparsed rest, because the next read of any connection overwrites the inbox.
    if (this.#rest?.buffer === inbox.buffer) this.#rest = Buffer.from(this.#rest);
    if (this.#rest && this.#rest.length > HEADER_BYTES_MAX) this.socket.pause();
  };

  readonly #drained = (): void => {
    const { listening } = this;
    this.#resume();
    listening?.emit('drain');
  };

  #resume(): void {
    if (this.#rest || this.#pipeline) this.#read();
    if (!this.#rest && !this.#successor && this.socket.isPaused()) this.socket.resume();
  }

  /** Serves buffered requests until a response has to wait or Node's server takes over. */
  #read(): void {
    this.#reading = true;
    this.#advance();
    while (this.#rest && this.#isReady) {
      const bytes = this.#rest;
      const head = readHead(bytes);
      if (!head) {
        this.#handOver(Buffer.from(bytes));
        return;
      }
      this.#rest = head.length === bytes.length ? undefined : bytes.subarray(head.length);
      this.#serve({ method: head.method, url: head.target, rawHeaders: head.raw, httpVersionMajor: 1 });
    }
    if (this.#current) this.#serveAhead(this.#current);
    this.#reading = false;
  }

  /** Sends queued responses until one is incomplete, or the client has to read first. */
  #advance(): void {
    while (this.#pipeline && !this.#current && !this.socket.writableNeedDrain && this.socket.writable) {
      const next = this.#pipeline.shift();
      if (!next) return;
      this.#current = next;
      next.response.takeTurn();
    }
  }

  /** Starts the requests behind a miss. None follows the last response, because the client would repeat it. */
  #serveAhead(current: { readonly target: string; readonly response: HttpResponse }): void {
    const { socket } = this;
    while (this.#rest && this.persistence !== CLOSE && current.response.shouldKeepAlive && socket.writable) {
      const head = readHead(this.#rest);
      // Start nothing ahead after a sign-in, whose requests share one connection to the origin.
      if (!head || head.target === current.target || signInOn(socket)) return;
      this.#pipeline ??= this.#deps.pipelineOf(socket);
      const response = this.#pipeline.add(head.target, new FastResponse(this, head.method === 'HEAD'));
      if (!response) return;
      this.#rest = head.length === this.#rest.length ? undefined : this.#rest.subarray(head.length);
      this.#handle({ method: head.method, url: head.target, rawHeaders: head.raw }, response);
    }
  }

  #handle(
    { method, url, rawHeaders }: Pick<FastRequest, 'method' | 'url' | 'rawHeaders'>,
    response: HttpResponse,
    received?: object,
  ): void {
    const { socket } = this;
    this.#deps.slowPath.handle(
      { method, url, rawHeaders, httpVersionMajor: 1, complete: true, readableEnded: true, socket, received },
      response,
    );
  }

  #serve(request: FastRequest): void {
    const { socket, persistence } = this;
    const { receive, timeouts } = this.#deps;
    if (this.#waitingSince !== undefined) {
      timeouts[this.#begun ? 'idle' : 'head'].record(performance.now() - this.#waitingSince);
      this.#waitingSince = undefined;
    }
    if (!this.#begun) {
      this.#begun = true;
      socket.setTimeout(timeouts.idle.max);
    }
    const received = receive(request, socket);
    if (received instanceof PreparedResponse) {
      writeJoined(socket, received.http1(persistence), received.body);
      this.finished(persistence !== CLOSE);
    } else {
      const response = new FastResponse(this, request.method === 'HEAD');
      this.#current = { target: request.url, response };
      this.#handle(request, response, received);
    }
  }

  #handOver(bytes: Buffer): void {
    const { socket } = this;
    this.#rest = undefined;
    this.#stopReading();
    socket.off('end', this.#ended);
    socket.off('drain', this.#drained);
    socket.off('timeout', this.#timedOut);
    socket.resume();
    const isRetired = this.persistence === CLOSE;
    const isHttp2 = !this.#begun && !('encrypted' in socket) && bytes.toString('latin1', 0, 4) === 'PRI ';
    // Close a half-closed socket: its `end` event has fired, so the successor would wait for it forever.
    if (this.#halfClosed) socket.destroy();
    else if (isHttp2) this.#successor = this.#deps.serveHttp2(socket, bytes);
    else this.#successor = this.#deps.slowPath.takeOver(socket, bytes, isRetired);
    if (isRetired) this.#successor?.retire();
  }

  readonly #ended = (): void => {
    this.#halfClosed = true;
    if (!this.#responding && !this.#rest) this.socket.end();
    else if (!this.socket.writableNeedDrain) this.socket.setTimeout(HALF_CLOSED_MS);
  };

  readonly #timedOut = (): void => {
    // Ignore the idle timeout while a response is awaited. That wait has its own timeouts, which may be longer.
    if (
      !this.#halfClosed &&
      this.#current?.response.headersSent === false &&
      this.socket.writableLength === 0
    ) {
      this.socket.setTimeout(this.#deps.timeouts.idle.max);
      return;
    }
    if (!this.#halfClosed) this.#deps.timeouts[this.#begun ? 'idle' : 'head'].reject();
    this.socket.destroy();
  };

  /** Node leaves a socket open after a TLS error. */
  readonly #failed = (): void => void this.socket.destroy();
}
