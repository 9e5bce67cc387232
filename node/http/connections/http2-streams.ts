import type { Socket } from 'node:net';
import { BoundedMap } from '../../../protocol/bounded-map.ts';
import type { Clock } from '../../../protocol/ports/clock.ts';
import type { Http2Limits, NetworkResets, Overhead } from '../http2/floods.ts';
import {
  contentOf,
  DEFAULT_WINDOW,
  ERROR,
  ensure,
  FLAG,
  type Frame,
  frameOf,
  headerFrames,
  type OutgoingFrame,
  readUint31,
  resetFrame,
  TYPE,
  UINT31_MAX,
  windowUpdateFrame,
} from '../http2/frames.ts';
import { encodeFields, HeaderDecoder } from '../http2/hpack.ts';
import { Relay } from '../http2/relay.ts';
import type { Sender } from '../http2/sender.ts';
import { Stream } from '../http2/stream.ts';
import { areRegular, requestOf } from './http2-fields.ts';
import type { KnownRequests } from './known-requests.ts';
import { headerOf, problemDetails } from './messages.ts';
import { PreparedResponse } from './prepared-response.ts';
import { HEADER_BYTES_MAX } from './request-head.ts';
import type { Refused, SlowPath } from './slow-path.ts';
import type { Timeouts } from './timeouts.ts';

/** Number of reset streams whose late frames are ignored. */
const IGNORED_MAX = 256;
/** Number of checks for stalled responses within the idle timeout. */
const STALL_CHECKS = 4;
/** The codes with which the slow path resets a stream if the client is not at fault. */
const BLAMELESS: ReadonlySet<number> = new Set([ERROR.none, ERROR.internal, ERROR.cancel]);

const TOO_LARGE = new PreparedResponse(
  431,
  ['content-type', 'application/problem+json', 'cache-control', 'no-store'],
  Buffer.from(problemDetails(431, 'HTTP_TOO_LARGE', 'the header section is too long')),
);

export interface Http2Deps {
  readonly clock: Clock;
  readonly requests: KnownRequests;
  readonly slowPath: Pick<SlowPath, 'serveHttp2'>;
  readonly timeouts: Timeouts;
  readonly limits: Http2Limits;
  readonly resets: NetworkResets;
  /** Returns the client network of an address, or `undefined` if the address may stand for all clients. */
  readonly networkOf: (address: string) => string | undefined;
  readonly refused: Refused;
}

/** The connection to which streams belong. */
export interface StreamHost {
  readonly socket: Socket;
  readonly sender: Sender;
  readonly overhead: Overhead;
  /** Called whenever the last open stream closes. */
  emptied(): void;
  failed(error: unknown): void;
}

/** The streams of a connection (RFC 9113 §5.1). Each is answered with a prepared response, or relayed. */
export class Streams {
  /** The highest stream that may have been processed. */
  lastAccepted = 0;
  isAccepting = true;
  readonly #host: StreamHost;
  readonly #deps: Http2Deps;
  readonly #decoder = new HeaderDecoder();
  readonly #open = new Map<number, Stream>();
  readonly #ignored = new BoundedMap<number, true>(IGNORED_MAX);
  #lastSeen = 0;
  #initialWindow = DEFAULT_WINDOW;
  #relay: Relay | undefined;
  #network: string | undefined;
  #cancelCheck: (() => void) | undefined;

  constructor(host: StreamHost, deps: Http2Deps) {
    this.#host = host;
    this.#deps = deps;
  }

  get size(): number {
    return this.#open.size;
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
    const stream = this.#find(id);
    const isLast = (flags & FLAG.endStream) !== 0;
    const { length } = contentOf(frame);
    if (this.#ignored.has(id)) this.#host.overhead.spend();
    else if (!stream?.isReceiving) this.#reject(id, ERROR.streamClosed);
    else if (payload.length > stream.receiveWindow) this.#reject(id, ERROR.flowControl);
    // The slow path would close the whole connection for this error.
    else if (length > stream.bodyLeft) this.#reject(id, ERROR.protocol);
    else {
      if (length === 0 && !isLast) this.#host.overhead.spend();
      stream.bodyLeft -= length;
      stream.receiveWindow -= payload.length;
      this.#relay?.send(frameOf(TYPE.data, flags, id, Buffer.from(payload)));
      if (isLast) this.#endRequest(stream);
    }
  }

  onReset(id: number): void {
    const stream = this.#find(id);
    if (!stream) {
      this.#host.overhead.spend();
      return;
    }
    this.#cancel(stream);
    this.#countReset(stream);
  }

  onWindowUpdate(id: number, bytes: number): void {
    const stream = this.#find(id);
    if (!stream) return;
    stream.sendWindow += bytes;
    if (bytes === 0) this.#reject(id, ERROR.protocol);
    else if (stream.sendWindow > UINT31_MAX) this.#reject(id, ERROR.flowControl);
    else if (stream.isRelayed) this.#relay?.send(windowUpdateFrame(id, bytes));
  }

  setInitialWindow(bytes: number): void {
    for (const stream of this.#open.values()) {
      stream.sendWindow += bytes - this.#initialWindow;
      ensure(stream.sendWindow <= UINT31_MAX, ERROR.flowControl, 'the window of a stream is too large');
    }
    this.#initialWindow = bytes;
    this.#relay?.setStreamWindow(bytes);
  }

  /** Advances the state of a stream after a part of its response has left the queue. */
  onSent(stream: Stream, { type, flags, payload }: OutgoingFrame): void {
    stream.stalls = 0;
    this.#host.overhead.earn(payload.length);
    if (type === TYPE.data && stream.isRelayed) this.#relay?.consume(payload.length);
    if (type === TYPE.reset) {
      this.#ignored.set(stream.id, true);
      this.#remove(stream);
    } else if (flags & FLAG.endStream) {
      stream.isSending = false;
      if (!stream.isReceiving) this.#remove(stream);
    }
  }

  /** Starts to check for responses that the client does not accept. PING would keep the socket from timing out. */
  watchStalls(): void {
    if (this.size === 0 || this.#cancelCheck) return;
    const { clock, timeouts } = this.#deps;
    this.#cancelCheck = clock.after(timeouts.idle.max / STALL_CHECKS, () => {
      this.#cancelCheck = undefined;
      for (const stream of this.#open.values()) {
        const isStalled = stream.queue.length > 0 || stream.sendWindow <= 0;
        stream.stalls = isStalled ? stream.stalls + 1 : 0;
        if (stream.stalls <= STALL_CHECKS) continue;
        timeouts.idle.reject();
        this.#reset(stream.id, ERROR.cancel);
      }
      this.#host.sender.flush();
      this.watchStalls();
    });
  }

  /** Aborts all streams. */
  close(): void {
    for (const stream of this.#open.values()) this.#host.sender.discard(stream);
    this.#open.clear();
    this.#relay?.close();
    this.#cancelCheck?.();
  }

  /** Returns a stream unless it is closed. Throws a `ConnectionError` if it is idle. */
  #find(id: number): Stream | undefined {
    ensure(id % 2 === 1 && id <= this.#lastSeen, ERROR.protocol, 'the stream has not been opened');
    return this.#open.get(id);
  }

  #accept(id: number, flags: number): Stream {
    const { limits } = this.#deps;
    const stream = new Stream(id, this.#initialWindow, !(flags & FLAG.endStream));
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
    if (!stream.isReceiving) return;
    this.#ignored.set(stream.id, true);
    this.#host.sender.enqueue(stream, resetFrame(stream.id, ERROR.none));
  }

  #onRequest(id: number, flags: number, fields: readonly string[]): void {
    const { requests } = this.#deps;
    const request = requestOf(fields, requests);
    if (request === 'malformed') {
      this.#reject(id, ERROR.protocol);
      return;
    }
    const stream = this.#accept(id, flags);
    if (stream.isReceiving)
      stream.bodyLeft = Number(headerOf({ rawHeaders: fields }, 'content-length') ?? stream.bodyLeft);
    const hit = request !== 'other' && !stream.isReceiving && requests.hit(request, this.#host.socket);
    if (hit) this.#respond(stream, hit);
    else this.#pass(stream, headerFrames(id, flags, encodeFields(fields)));
  }

  #onTrailers(id: number, flags: number, fields: readonly string[] | undefined): void {
    if (this.#ignored.has(id)) {
      this.#host.overhead.spend();
      return;
    }
    const stream = this.#open.get(id);
    ensure(stream, id === this.#lastSeen ? ERROR.streamClosed : ERROR.protocol, 'the stream is closed');
    if (!stream.isReceiving) this.#reject(id, ERROR.streamClosed);
    else if (!fields || !(flags & FLAG.endStream) || !areRegular(fields)) this.#reject(id, ERROR.protocol);
    else {
      for (const frame of headerFrames(id, flags, encodeFields(fields))) this.#relay?.send(frame);
      this.#endRequest(stream);
    }
  }

  #endRequest(stream: Stream): void {
    stream.isReceiving = false;
    if (!stream.isSending) this.#remove(stream);
  }

  #respond(stream: Stream, { headerBlock, body }: PreparedResponse): void {
    const { sender } = this.#host;
    sender.enqueue(stream, frameOf(TYPE.headers, body?.length ? 0 : FLAG.endStream, stream.id, headerBlock));
    if (body?.length) sender.enqueue(stream, frameOf(TYPE.data, FLAG.endStream, stream.id, body));
  }

  #pass(stream: Stream, head: OutgoingFrame[]): void {
    const { clock, slowPath, networkOf, resets } = this.#deps;
    const { socket, sender } = this.#host;
    if (!this.#relay) {
      this.#network = networkOf(socket.remoteAddress ?? '');
      this.#relay = new Relay(this.#initialWindow, clock, {
        connect: (frames) => slowPath.serveHttp2(frames, socket),
        frame: (frame) => this.#onRelayed(frame),
        done: () => sender.flush(),
        failed: (error) => this.#host.failed(error),
      });
    }
    stream.isRelayed = true;
    this.#relay.open(stream.id, head, this.#network === undefined ? 0 : resets.delayMs(this.#network));
  }

  #onRelayed(frame: Frame): void {
    const { type, id, payload } = frame;
    const stream = this.#open.get(id);
    if (!stream) {
      if (type === TYPE.data) this.#relay?.consume(payload.length);
    } else if (type === TYPE.windowUpdate) {
      const bytes = readUint31(payload);
      stream.receiveWindow += bytes;
      this.#host.overhead.earn(bytes);
      this.#host.sender.control(windowUpdateFrame(id, bytes));
    } else if (type === TYPE.reset && !BLAMELESS.has(readUint31(payload)))
      this.#reject(id, readUint31(payload));
    else this.#host.sender.enqueue(stream, frame);
  }

  /** Ends a stream because of the client's error. This counts like a reset by the client, which it could replace. */
  #reject(id: number, code: number): void {
    const stream = this.#open.get(id);
    if (code !== ERROR.refusedStream)
      this.#deps.refused(code === ERROR.enhanceYourCalm ? 'HTTP_TOO_LARGE' : 'HTTP_MALFORMED');
    this.#reset(id, code);
    this.#countReset(stream);
  }

  #countReset(stream: Stream | undefined): void {
    if (stream?.isRelayed && this.#network !== undefined) this.#deps.resets.count(this.#network);
    this.#host.overhead.waste();
  }

  #reset(id: number, code: number): void {
    const stream = this.#open.get(id);
    this.#ignored.set(id, true);
    this.#host.sender.control(resetFrame(id, code));
    if (stream) this.#cancel(stream);
  }

  #cancel(stream: Stream): void {
    if (stream.isRelayed) this.#relay?.cancel(stream.id);
    this.#remove(stream);
  }

  #remove(stream: Stream): void {
    const unsent = this.#host.sender.discard(stream);
    if (stream.isRelayed) this.#relay?.consume(unsent);
    this.#open.delete(stream.id);
    if (this.size === 0) this.#host.emptied();
  }
}
