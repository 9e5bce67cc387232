import type { Socket } from 'node:net';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { PIECE_BYTES } from '../../../protocol/core/ports/extents.ts';
import { totalLength } from '../../../protocol/core/total-length.ts';
import { whoContinues } from '../messages/expectation.ts';
import type { FastRequest, Receive } from '../messages/fast-request.ts';
import {
  HEADER_BYTES_MAX,
  type HttpRequest,
  problemDetails,
  revealsProxy,
  SAFE_METHODS,
} from '../messages/messages.ts';
import { PreparedResponse } from '../messages/prepared-response.ts';
import {
  type Load,
  REQUEST_BYTES,
  type Refused,
  type SlowPath,
  WAITING_BYTES,
} from '../messages/served-connection.ts';
import { type Arrival, heldFor } from '../messages/stopwatch.ts';
import type { Timeouts } from '../messages/timeouts.ts';
import type { Buffers } from './buffers.ts';
import { areRegular, readRequest, responseBlock } from './fields.ts';
import type { Http2Limits, NetworkResets, Overhead } from './floods.ts';
import {
  contentOf,
  DEFAULT_WINDOW,
  EMPTY,
  ERROR,
  ensure,
  FLAG,
  type Frame,
  frameOf,
  type OutgoingFrame,
  resetFrame,
  TYPE,
  UINT31_MAX,
  windowUpdateFrame,
} from './frames.ts';
import { HeaderDecoder } from './hpack.ts';
import { LEAST_URGENT, type Priority, readChromiumUrgency, readPriority } from './priorities.ts';
import { RequestBody } from './request-body.ts';
import { Http2Response, type ResponseOwner } from './response.ts';
import type { Sender } from './sender.ts';
import { Stream } from './stream.ts';

/** Number of reset streams whose late frames are ignored. */
const IGNORED_MAX = 256;
/**
 * What a connection may hold before its further requests wait, once the thread's `Buffers` are used up, bytes. Each step of
 * urgency adds room for the largest hit, so that a style sheet does not wait for images. While memory is short, all is halved.
 */
const HELD = { bytes: 1024 * 1024, stepBytes: PIECE_BYTES };
/** Interval at which they look for room that other connections have left, real ms. */
const RETRY_MS = 250;
/** Time after which a response without a head loses its reservation, real ms. A long poll must not hold up other requests. */
const RESERVATION_MS = { least: 1_000, most: 16_000 };
/** Number of checks for stalled responses within the idle timeout. */
const STALL_CHECKS = 4;

const TOO_LARGE = new PreparedResponse(
  431,
  ['content-type', 'application/problem+json', 'cache-control', 'no-store'],
  Buffer.from(problemDetails(431, 'HTTP_TOO_LARGE', 'the header section is too long')),
);

export interface Http2Deps {
  readonly clock: Clock;
  readonly receive: Receive;
  readonly slowPath: Pick<SlowPath, 'handle'>;
  readonly timeouts: Timeouts;
  readonly limits: Http2Limits;
  readonly buffers: Buffers;
  readonly resets: NetworkResets;
  /** Returns the client network of an address, or `undefined` if the address may stand for all clients. */
  readonly networkOf: (address: string) => string | undefined;
  readonly isFront: (address: string) => boolean;
  readonly refused: Refused;
}

/** The connection to which streams belong. */
export interface StreamHost {
  readonly socket: Socket;
  readonly sender: Sender;
  readonly overhead: Overhead;
  /** Called whenever the last open stream closes. */
  emptied(): void;
  /** Ends the connection. */
  failed(error: unknown): void;
}

/** The streams of a connection (RFC 9113 §5.1). Each gets a prepared response, or is passed to the slow path. */
export class Http2Streams {
  /** The highest stream that may have been processed. */
  lastAccepted = 0;
  isAccepting = true;
  readonly #host: StreamHost;
  readonly #deps: Http2Deps;
  readonly #decoder = new HeaderDecoder();
  readonly #open = new Map<number, Stream>();
  readonly #ignored = new BoundedMap<number, true>(IGNORED_MAX);
  /** Requests that wait because of `HELD`, oldest first, with their arrival in monotonic ms. */
  readonly #deferred = new Map<Stream, { readonly request: FastRequest; readonly at: number }>();
  #deferredCheck: NodeJS.Immediate | undefined;
  #cancelRetry: (() => void) | undefined;
  #cancelExpiry: (() => void) | undefined;
  #reservationMs = RESERVATION_MS.least;
  /** Priorities that have arrived before their requests. */
  #earlyPriorities: BoundedMap<number, Priority> | undefined;
  /** Whether a proxy sends the requests of many people. One of them could then delay the others by claiming urgency. */
  #isShared: boolean | undefined;
  #heldBytes = 0;
  /** Number of writes that have begun. */
  #writes = 0;
  /** Number of consecutive checks before which no stream has sent anything. */
  #stalls = 0;
  #lastSeen = 0;
  #initialWindow = DEFAULT_WINDOW;
  readonly #network: string | undefined;
  /** Whether the client is a trusted proxy. Its requests never wait, because one slow user would block all others. */
  readonly #isFront: boolean;
  readonly #owner: ResponseOwner = {
    reset: ({ id }) => this.#reset(id, ERROR.internal),
    hold: (stream, bytes) => this.#hold(stream, bytes),
  };
  #cancelCheck: (() => void) | undefined;

  constructor(host: StreamHost, deps: Http2Deps) {
    this.#host = host;
    this.#deps = deps;
    const address = host.socket.remoteAddress ?? '';
    this.#network = deps.networkOf(address);
    this.#isFront = deps.isFront(address);
  }

  get size(): number {
    return this.#open.size;
  }

  /** Whether a complete request has no response head yet. */
  get awaitsHead(): boolean {
    return [...this.#open.values()].some(
      ({ writer, body }) => writer?.headersSent === false && body?.isComplete !== false,
    );
  }

  get load(): Load {
    let bytes = 0;
    let hasWrite = false;
    for (const { headBytes, heldBytes, writer, body, isWrite } of this.#open.values()) {
      bytes +=
        headBytes + (body?.unreadBytes ?? 0) + Math.max(heldBytes, writer ? REQUEST_BYTES : WAITING_BYTES);
      hasWrite ||= isWrite;
    }
    return { bytes, hasWrite };
  }

  /** Handles a complete header block, which starts a stream or contains trailers. */
  onHeaders({ id, flags, payload }: Frame): void {
    const fields = this.#decoder.decode(payload, HEADER_BYTES_MAX);
    ensure(id % 2 === 1, ERROR.protocol, 'clients must use odd stream identifiers');
    if (id <= this.#lastSeen) {
      this.#onTrailers(id, flags, fields);
      return;
    }
    this.#lastSeen = id;
    if (!this.isAccepting || this.size >= this.#deps.limits.streams.max)
      this.#reject(id, ERROR.refusedStream);
    else if (!fields) this.#refuseAsTooLarge(this.#accept(id, flags));
    else this.#onRequest(id, flags, fields);
  }

  onData(frame: Frame): void {
    const { id, flags, payload } = frame;
    const body = this.#find(id)?.body;
    const isLast = (flags & FLAG.endStream) !== 0;
    const content = contentOf(frame);
    if (this.#ignored.has(id)) this.#host.overhead.spend();
    else if (!body || body.isComplete) this.#reject(id, ERROR.streamClosed);
    else if (payload.length > body.window) this.#reject(id, ERROR.flowControl);
    else {
      if (content.length === 0 && !isLast) this.#host.overhead.waste();
      body.window -= payload.length;
      if (!body.add(content, isLast)) this.#reject(id, ERROR.protocol);
    }
  }

  onReset(id: number): void {
    const stream = this.#find(id);
    if (!stream) {
      this.#host.overhead.spend();
      return;
    }
    this.#remove(stream);
    this.#countReset(stream);
  }

  onWindowUpdate(id: number, bytes: number): void {
    const stream = this.#find(id);
    if (!stream) return;
    stream.sendWindow += bytes;
    if (bytes === 0) this.#reject(id, ERROR.protocol);
    else if (stream.sendWindow > UINT31_MAX) this.#reject(id, ERROR.flowControl);
  }

  onPriority(id: number, payload: Buffer): void {
    const stream = this.#open.get(id);
    const urgency = readChromiumUrgency(payload);
    if (stream && urgency !== undefined && this.#host.sender.followsPriorities)
      this.#prioritize(stream, { ...stream.priority, urgency });
  }

  onPriorityUpdate(id: number, value: string): void {
    ensure(id % 2 === 1, ERROR.protocol, 'PRIORITY_UPDATE names no stream of the client');
    const stream = this.#open.get(id);
    if (stream) this.#prioritize(stream, readPriority(value));
    else if (id > this.#lastSeen) {
      this.#earlyPriorities ??= new BoundedMap(this.#deps.limits.streams.max);
      this.#earlyPriorities.set(id, readPriority(value));
    }
  }

  setInitialWindow(bytes: number): void {
    for (const stream of this.#open.values()) {
      stream.sendWindow += bytes - this.#initialWindow;
      ensure(stream.sendWindow <= UINT31_MAX, ERROR.flowControl, 'the window of a stream is too large');
    }
    this.#initialWindow = bytes;
  }

  /** Advances the state of a stream after a part of its response has left the queue. */
  onSent(stream: Stream, { type, flags }: OutgoingFrame, length: number): void {
    stream.stalls = 0;
    this.#stalls = 0;
    this.#host.overhead.earn(length);
    if (type === TYPE.data) stream.writer?.sent(length);
    // Release the bytes only when the queue is empty, because a piece stays in memory until its last byte is sent.
    if (type === TYPE.data && stream.queue.length === 0) this.#hold(stream, 0);
    if (!(flags & FLAG.endStream)) return;
    // The rest of the request is no longer needed (RFC 9113 §8.1).
    if (stream.body?.isComplete === false) this.#reset(stream.id, ERROR.none);
    else this.#remove(stream);
  }

  /** Starts to check for responses that the client does not accept. PING would keep the socket from timing out. */
  watchStalls(): void {
    if (this.size === 0 || this.#cancelCheck) return;
    const { clock, timeouts } = this.#deps;
    this.#cancelCheck = clock.after(timeouts.idle.max / STALL_CHECKS, () => {
      this.#cancelCheck = undefined;
      this.#stalls += 1;
      for (const stream of this.#open.values()) {
        stream.stalls = stream.queue.length > 0 ? stream.stalls + 1 : 0;
        // Promote a long-waiting response, or on a very slow link its client or origin would give up before its turn.
        stream.isOverdue ||= stream.stalls > 1 || this.#deferred.has(stream);
        const awaitsTurn = stream.sendWindow > 0 && this.#stalls <= STALL_CHECKS;
        if (stream.stalls <= STALL_CHECKS || awaitsTurn) continue;
        timeouts.idle.reject();
        this.#reset(stream.id, ERROR.cancel);
      }
      this.#serveDeferredSoon();
      this.watchStalls();
    });
  }

  /** Aborts all streams. */
  close(): void {
    for (const stream of this.#open.values()) this.#release(stream);
    this.#cancelCheck?.();
    this.#cancelRetry?.();
    this.#cancelExpiry?.();
  }

  /** Returns a stream unless it is closed. Throws a `ConnectionError` if it is idle. */
  #find(id: number): Stream | undefined {
    ensure(id % 2 === 1 && id <= this.#lastSeen, ERROR.protocol, 'the stream has not been opened');
    return this.#open.get(id);
  }

  #accept(id: number, flags: number, length?: number): Stream {
    const { limits, buffers } = this.#deps;
    const stream = new Stream(id, this.#initialWindow);
    if (!(flags & FLAG.endStream))
      stream.body = new RequestBody(length, buffers, (bytes) => this.#grant(id, bytes));
    this.#open.set(id, stream);
    this.lastAccepted = id;
    limits.streams.record(this.size);
    if (this.size === limits.streams.max) limits.streams.reject();
    return stream;
  }

  #refuseAsTooLarge(stream: Stream): void {
    this.#deps.refused('HTTP_TOO_LARGE');
    this.#host.overhead.waste();
    this.#respond(stream, TOO_LARGE);
  }

  #onRequest(id: number, flags: number, rawHeaders: readonly string[]): void {
    const head = readRequest(rawHeaders);
    if (!head || (head.length && flags & FLAG.endStream)) {
      this.#reject(id, ERROR.protocol);
      return;
    }
    const { method, url, length } = head;
    const request: FastRequest = { method, url, rawHeaders, httpVersionMajor: 2 };
    const stream = this.#accept(id, flags, length);
    stream.isWrite = !SAFE_METHODS.has(method);
    stream.headBytes = totalLength(rawHeaders);
    this.#isShared ??= this.#isFront || revealsProxy(request);
    const priority = this.#earlyPriorities?.get(id) ?? head.priority;
    if (priority) this.#prioritize(stream, priority);
    this.#serve(stream, request);
  }

  #prioritize(stream: Stream, priority: Priority): void {
    if (this.#isShared !== false) return;
    stream.priority = priority;
    this.#host.sender.followPriorities();
    this.#serveDeferredSoon();
  }

  #onTrailers(id: number, flags: number, fields: readonly string[] | undefined): void {
    if (this.#ignored.has(id)) {
      this.#host.overhead.spend();
      return;
    }
    const stream = this.#open.get(id);
    ensure(stream, id === this.#lastSeen ? ERROR.streamClosed : ERROR.protocol, 'the stream is closed');
    const areValid = fields && flags & FLAG.endStream && areRegular(fields);
    if (!stream.body || stream.body.isComplete) this.#reject(id, ERROR.streamClosed);
    else if (!areValid || !stream.body.add(EMPTY, true)) this.#reject(id, ERROR.protocol);
  }

  #serve(stream: Stream, request: FastRequest): void {
    if (this.#deferred.size === 0 && this.#hasRoomFor(stream)) this.#begin(stream, request);
    else {
      this.#deferred.set(stream, { request, at: this.#deps.clock.monotonic() });
      this.#serveDeferredSoon();
      this.#deps.buffers.memory.took(WAITING_BYTES + stream.headBytes);
    }
  }

  /** Whether the response to a further request would have somewhere to go. What long responses hold does not count. */
  #hasRoomFor({ priority, isOverdue, isWrite }: Stream, longBytes = 0): boolean {
    const { buffers } = this.#deps;
    const heldBytes = this.#heldBytes - longBytes;
    // Hold nothing back while buffers are free, because a client may read no body until it has all heads.
    if (heldBytes === 0 || buffers.freeBytes > 0 || this.#isFront) return true;
    if (buffers.isHoggedBy(this.#network)) return isWrite && this.#writes === 0;
    const urgency = this.#host.sender.followsPriorities ? (isOverdue ? 0 : priority.urgency) : LEAST_URGENT;
    const steps = LEAST_URGENT - (isWrite ? 0 : urgency);
    return heldBytes < (HELD.bytes + steps * HELD.stepBytes) / (buffers.isMemoryShort ? 2 : 1);
  }

  #hold(stream: Stream, bytes: number): void {
    const change = bytes - stream.heldBytes;
    if (change === 0) return;
    stream.heldBytes = bytes;
    this.#heldBytes += change;
    this.#deps.buffers.add(change, this.#network);
    if (change < 0) this.#serveDeferredSoon();
  }

  #begin(stream: Stream, request: FastRequest): void {
    const mayHit = !stream.body && request.method === 'GET';
    const received = mayHit ? this.#deps.receive(request, this.#host.socket) : undefined;
    if (received instanceof PreparedResponse) this.#respond(stream, received);
    else this.#pass(stream, request, received);
  }

  /** The sender may be going through its queues now. */
  #serveDeferredSoon(): void {
    if (this.#deferred.size > 0) this.#deferredCheck ??= setImmediate(() => this.#serveDeferred());
  }

  #serveDeferred(): void {
    this.#deferredCheck = undefined;
    try {
      let longBytes = 0;
      for (const stream of this.#open.values()) if (isLong(stream)) longBytes += stream.heldBytes;
      for (const [stream, { request, at }] of this.#deferred) {
        if (!this.#hasRoomFor(stream, longBytes)) continue;
        this.#deferred.delete(stream);
        this.#begin(stream, {
          ...request,
          arrival: heldFor('memory', { at, waited: {} }, this.#deps.clock.monotonic()),
        });
      }
      this.#host.sender.flush();
      this.#cancelRetry?.();
      if (this.#deferred.size > 0)
        this.#cancelRetry = this.#deps.clock.after(RETRY_MS, () => this.#serveDeferredSoon());
    } catch (error) {
      this.#host.failed(error);
    }
  }

  #respond(stream: Stream, prepared: PreparedResponse): void {
    const { body } = prepared;
    const headerBlock = prepared.headerBlock(responseBlock);
    const { sender } = this.#host;
    this.#hold(stream, body?.length ?? 0);
    sender.enqueue(stream, frameOf(TYPE.headers, body?.length ? 0 : FLAG.endStream, stream.id, headerBlock));
    if (body?.length) sender.enqueue(stream, frameOf(TYPE.data, FLAG.endStream, stream.id, body));
  }

  /** Passes a request on after the input of this turn, or later. If it is reset before, it costs almost nothing. */
  #pass(stream: Stream, request: FastRequest, received?: object): void {
    const { clock, slowPath, resets } = this.#deps;
    const { socket, sender } = this.#host;
    const response = new Http2Response(stream, sender, request.method === 'HEAD', this.#owner);
    stream.writer = response;
    // Reserve room for the response. Otherwise, all 128 requests would begin before the first has any bytes.
    this.#hold(stream, REQUEST_BYTES);
    this.#cancelExpiry ??= clock.after(this.#reservationMs, () => this.#endReservations());
    if (stream.isWrite) this.#writes += 1;
    const { arrival = { at: clock.monotonic(), waited: {} } } = request;
    const start = () => {
      if (response.destroyed || socket.destroyed) return;
      if (stream.body && whoContinues(request) === 'pop') response.writeContinue();
      const since = delayMs > 0 ? heldFor('quota', arrival, clock.monotonic()) : arrival;
      slowPath.handle(messageOf(request, socket, stream.body, received, since), response);
    };
    const delayMs = this.#network === undefined ? 0 : resets.delayMs(this.#network);
    if (delayMs > 0) clock.after(delayMs, start);
    else setImmediate(start);
  }

  #endReservations(): void {
    const { least, most } = RESERVATION_MS;
    this.#cancelExpiry = undefined;
    // Back off while requests wait, or a client that reads nothing could begin all of them before the first head.
    this.#reservationMs = this.#deferred.size > 0 ? Math.min(most, 2 * this.#reservationMs) : least;
    for (const stream of this.#open.values()) if (stream.writer?.headersSent === false) this.#hold(stream, 0);
  }

  #grant(id: number, bytes: number): void {
    const { sender, overhead } = this.#host;
    overhead.earn(bytes);
    sender.control(windowUpdateFrame(id, bytes));
    sender.flushSoon();
  }

  /** Ends a stream because of the client's error. This counts like a reset by the client, which it could replace. */
  #reject(id: number, code: number): void {
    const stream = this.#open.get(id);
    if (code !== ERROR.refusedStream) this.#deps.refused('HTTP_MALFORMED');
    this.#reset(id, code);
    this.#countReset(stream);
  }

  #countReset(stream: Stream | undefined): void {
    if (stream?.writer && this.#network !== undefined) this.#deps.resets.count(this.#network);
    this.#host.overhead.waste();
  }

  #reset(id: number, code: number): void {
    const stream = this.#open.get(id);
    this.#ignored.set(id, true);
    this.#host.sender.control(resetFrame(id, code));
    this.#host.sender.flushSoon();
    if (stream) this.#remove(stream);
  }

  #remove(stream: Stream): void {
    this.#release(stream);
    this.#serveDeferredSoon();
    if (this.size === 0) this.#host.emptied();
  }

  #release(stream: Stream): void {
    this.#open.delete(stream.id);
    this.#deferred.delete(stream);
    if (stream.isWrite && stream.writer) this.#writes -= 1;
    this.#hold(stream, 0);
    this.#host.sender.discard(stream);
    stream.body?.destroy();
    stream.writer?.closed();
  }
}

/** Whether the client has read much of a response. It may last or pause for hours, so other requests must not wait for it. */
const isLong = ({ sentBytes }: Stream): boolean => sentBytes >= HELD.bytes;

const messageOf = (
  { method, url, rawHeaders }: FastRequest,
  socket: Socket,
  body: RequestBody | undefined,
  received: object | undefined,
  arrival: Arrival,
): HttpRequest => ({
  method,
  url,
  rawHeaders,
  socket,
  httpVersionMajor: 2,
  complete: !body,
  readableEnded: !body,
  stream: { endAfterHeaders: !body },
  received,
  arrival,
  ...(body && { pipe: body.pipe.bind(body) }),
});
