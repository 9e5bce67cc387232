import type { Socket } from 'node:net';
import { HEADER_BYTES_MAX } from '../messages/messages.ts';
import type { Load, ServedConnection } from '../messages/served-connection.ts';
import { readIntoSharedBuffer } from '../messages/shared-buffer.ts';
import { Overhead, STREAMS_MAX } from './floods.ts';
import {
  ConnectionError,
  DEFAULT_WINDOW,
  EMPTY,
  ERROR,
  ensure,
  FLAG,
  type Frame,
  frameOf,
  goAwayFrame,
  readSettings,
  readUint31,
  SETTING,
  SETTINGS_ACK,
  settingsFrame,
  TYPE,
  UINT31_MAX,
  windowUpdateFrame,
} from './frames.ts';
import { Receiver } from './receiver.ts';
import { Sender } from './sender.ts';
import { type Http2Deps, Http2Streams, type StreamHost } from './streams.ts';

/** The connection's window for request bodies, bytes. It reopens immediately, because stream windows limit memory. */
const RECEIVE_WINDOW = 16 * 1024 * 1024;
/** Maximum number of control frames that wait for a client that does not read. */
const BACKLOG_MAX = 2_048;
/** Time for a client to react to GOAWAY, real ms. */
const GOAWAY_MS = 1_000;
const GREETING = [
  settingsFrame(
    [SETTING.maxConcurrentStreams, STREAMS_MAX],
    [SETTING.maxHeaderListSize, HEADER_BYTES_MAX],
    [SETTING.noRfc7540Priorities, 1],
  ),
  windowUpdateFrame(0, RECEIVE_WINDOW - DEFAULT_WINDOW),
];

/**
 * An HTTP/2 connection (RFC 9113) without Node's session and stream objects, which cost more than the rest of a
 * hit. It handles the frames that concern the whole connection, and leaves the others to `Http2Streams`.
 */
export class Http2Connection implements ServedConnection, StreamHost {
  readonly socket: Socket;
  readonly sender: Sender;
  readonly overhead: Overhead;
  readonly #deps: Http2Deps;
  readonly #streams: Http2Streams;
  readonly #receiver: Receiver;
  #state: 'open' | 'retired' | 'closed' = 'open';
  /** Set after the last response. The client must close first, or its next frame would reset the unread data. */
  #isFlushing = false;
  /** Body bytes that are not returned to `RECEIVE_WINDOW` yet. */
  #received = 0;
  #cancelTimer: (() => void) | undefined;

  /** @param early bytes that were already read from the socket */
  constructor(socket: Socket, deps: Http2Deps, early = EMPTY) {
    this.socket = socket;
    this.sender = new Sender(socket, deps.clock, (stream, frame, length) =>
      this.#streams.onSent(stream, frame, length),
    );
    this.overhead = new Overhead(deps.clock, deps.limits.overhead);
    this.#deps = deps;
    this.#streams = new Http2Streams(this, deps);
    this.#receiver = new Receiver(socket, deps.clock, deps.timeouts.head, {
      frame: (frame) => this.#onFrame(frame),
      done: () => this.#afterRead(),
      failed: (error) => this.failed(error),
      late: () => this.#timedOut('head'),
    });
    socket.setTimeout(deps.timeouts.idle.max);
    socket.on('timeout', () => {
      // Ignore the idle timeout while a response is awaited. That wait has its own timeouts, which may be longer.
      if (this.#streams.awaitsHead && socket.writableLength === 0) socket.setTimeout(deps.timeouts.idle.max);
      else this.#timedOut('idle');
    });
    socket.on('end', () => socket.destroy());
    socket.on('error', () => socket.destroy());
    socket.on('close', () => this.#release());
    for (const frame of GREETING) this.sender.control(frame);
    readIntoSharedBuffer(socket, this.#receiver.receive);
    socket.resume();
    this.#receiver.receive(early, early.length);
  }

  get idle(): boolean {
    return this.#streams.size === 0 && this.socket.writableLength === 0 && !this.#isFlushing;
  }

  get load(): Load {
    const { bytes, hasWrite } = this.#streams.load;
    return { bytes: bytes + this.socket.writableLength, hasWrite };
  }

  /** Announces the end, but accepts the requests that are on their way for one more round trip (RFC 9113 §6.8). */
  retire(): void {
    if (this.#state !== 'open') return;
    this.#state = 'retired';
    this.sender.control(goAwayFrame(UINT31_MAX, ERROR.none));
    this.sender.control(frameOf(TYPE.ping, 0, 0, new Uint8Array(8)));
    this.sender.flush();
    this.#cancelTimer = this.#deps.clock.after(GOAWAY_MS, () => this.#stopAccepting());
  }

  emptied(): void {
    this.#isFlushing = this.#state === 'retired';
    if (!this.#streams.isAccepting) this.#endLater();
  }

  failed(error: unknown): void {
    if (this.#state === 'closed') return;
    const { code, message } =
      error instanceof ConnectionError ? error : { code: ERROR.internal, message: '' };
    if (code === ERROR.enhanceYourCalm) this.#deps.limits.overhead.reject();
    this.#deps.refused(error instanceof ConnectionError ? 'HTTP_MALFORMED' : 'INTERNAL');
    this.#abort(code, message);
  }

  #onFrame(frame: Frame): void {
    if (frame.type === TYPE.headers) this.#streams.onHeaders(frame);
    else if (frame.type === TYPE.data) this.#onData(frame);
    else if (frame.type === TYPE.reset) this.#streams.onReset(frame.id);
    else this.#onControl(frame);
  }

  #onData(frame: Frame): void {
    this.#streams.onData(frame);
    this.#received += frame.payload.length;
    if (this.#received < RECEIVE_WINDOW / 2) return;
    this.sender.control(windowUpdateFrame(0, this.#received));
    this.#received = 0;
  }

  /** Ignores unknown frames, and GOAWAY, after which the client closes the connection itself. */
  #onControl({ type, flags, id, payload }: Frame): void {
    const isAck = (flags & FLAG.ack) !== 0;
    this.overhead.spend();
    if (type === TYPE.windowUpdate) this.#onWindowUpdate(id, readUint31(payload));
    else if (type === TYPE.priority) this.#streams.onPriority(id, payload);
    else if (type === TYPE.priorityUpdate)
      this.#streams.onPriorityUpdate(readUint31(payload), payload.toString('latin1', 4));
    else if (type === TYPE.settings && !isAck) this.#onSettings(payload);
    else if (type === TYPE.ping && !isAck)
      this.sender.control(frameOf(type, FLAG.ack, 0, new Uint8Array(payload)));
    else if (type === TYPE.ping && this.#state === 'retired') this.#stopAccepting();
  }

  #onWindowUpdate(id: number, bytes: number): void {
    if (id !== 0) {
      this.#streams.onWindowUpdate(id, bytes);
      return;
    }
    this.sender.window += bytes;
    ensure(bytes > 0, ERROR.protocol, 'a window cannot grow by 0');
    ensure(this.sender.window <= UINT31_MAX, ERROR.flowControl, 'the window of the connection is too large');
  }

  #onSettings(payload: Buffer): void {
    for (const [key, value] of readSettings(payload)) {
      this.overhead.waste();
      if (key === SETTING.initialWindowSize) this.#streams.setInitialWindow(value);
      if (key === SETTING.headerTableSize) this.sender.owesTableSize = true;
    }
    this.sender.control(SETTINGS_ACK);
  }

  #afterRead(): void {
    // Send GOAWAY before the flood limit, so that an honest client, such as a map that cancels its tiles, reconnects.
    if (this.overhead.isNearLimit) this.retire();
    this.sender.flush();
    ensure(this.sender.backlog <= BACKLOG_MAX, ERROR.enhanceYourCalm, 'the client does not read');
    this.#streams.watchStalls();
  }

  #stopAccepting(): void {
    const streams = this.#streams;
    if (!streams.isAccepting) return;
    streams.isAccepting = false;
    this.sender.control(goAwayFrame(streams.lastAccepted, ERROR.none));
    if (streams.size === 0) this.#endLater();
    this.sender.flush();
  }

  /** Gives the client time to close first. undici discards the unread part of a response when the server closes. */
  #endLater(): void {
    if (this.#state === 'closed') return;
    this.#cancelTimer?.();
    this.#cancelTimer = this.#deps.clock.after(GOAWAY_MS, () => {
      this.sender.end();
      this.sender.flush();
    });
  }

  #timedOut(phase: 'head' | 'idle'): void {
    if (this.#state === 'closed') return;
    this.#deps.timeouts[phase].reject();
    this.#abort(ERROR.none, `${phase} timeout`);
  }

  #abort(code: number, reason: string): void {
    this.#release();
    this.sender.control(goAwayFrame(this.#streams.lastAccepted, code, reason));
    this.sender.end();
    this.sender.flush();
    this.#cancelTimer = this.#deps.clock.after(GOAWAY_MS, () => this.socket.destroy());
  }

  #release(): void {
    this.#state = 'closed';
    this.#cancelTimer?.();
    this.#receiver.stop();
    this.#streams.close();
  }
}
