import { Duplex } from 'node:stream';
import type { Clock } from '../../../protocol/ports/clock.ts';
import {
  ConnectionError,
  DEFAULT_WINDOW,
  EMPTY,
  ERROR,
  FLAG,
  type Frame,
  type OutgoingFrame,
  PREFACE,
  readFrame,
  resetFrame,
  SETTING,
  SETTINGS_ACK,
  serialize,
  settingsFrame,
  sizeOf,
  TYPE,
  windowUpdateFrame,
} from './frames.ts';
import { HeaderBlocks } from './header-blocks.ts';

/** Maximum of the body bytes that the session has produced, but that are not sent to the client yet. */
const WINDOW = 256 * 1024;
/** Maximum number of frames that are held back for one stream. */
const HELD_FRAMES_MAX = 64;

export interface RelayEvents {
  /** Starts a server session on the other end of `frames`. */
  connect(frames: Duplex): void;
  /** Handles a frame or a complete header block that the session has sent on a stream. */
  frame(frame: Frame): void;
  /** Called after the last frame of a write. */
  done(): void;
  /** Reports the end of the session, or an error that `frame` has thrown. */
  failed(error: unknown): void;
}

/**
 * Passes streams to an HTTP/2 session of the slow path, as a client that uses the same stream identifiers. The session
 * costs half as much as a TLS handshake, so it starts only with the first stream. New streams are held back at least
 * until the input of this turn is processed, and cost almost nothing if they are reset before.
 */
export class Relay {
  readonly #clock: Clock;
  readonly #events: RelayEvents;
  readonly #blocks = new HeaderBlocks();
  /** The frames of the streams that the session does not know yet. */
  readonly #held = new Map<number, OutgoingFrame[]>();
  #frames: OutgoingFrame[] = [];
  #session: Duplex | undefined;
  #streamWindow: number;
  #rest = EMPTY;
  /** Body bytes that are not returned to the session's window yet. */
  #consumed = 0;
  #flushing: NodeJS.Immediate | undefined;
  #cancelDelay: (() => void) | undefined;

  /** @param streamWindow the client's initial window of a stream, bytes */
  constructor(streamWindow: number, clock: Clock, events: RelayEvents) {
    this.#streamWindow = streamWindow;
    this.#clock = clock;
    this.#events = events;
  }

  /** Starts a stream with the frames of its header block, after up to `delayMs`. */
  open(id: number, head: OutgoingFrame[], delayMs: number): void {
    this.#held.set(id, head);
    if (delayMs > 0) this.#cancelDelay ??= this.#clock.after(delayMs, () => this.#endDelay());
    else this.#schedule();
  }

  /** Passes a frame on. Its payload must not change afterwards. */
  send(frame: OutgoingFrame): void {
    const held = this.#held.get(frame.id);
    if (!held) {
      this.#frames.push(frame);
      this.#schedule();
    } else if (held.push(frame) > HELD_FRAMES_MAX) this.#endDelay();
  }

  cancel(id: number): void {
    if (!this.#held.delete(id)) this.send(resetFrame(id, ERROR.cancel));
  }

  /** The session follows the client's stream windows, so that a stalled stream cannot use up `WINDOW`. */
  setStreamWindow(bytes: number): void {
    this.#streamWindow = bytes;
    if (this.#session) this.send(settingsFrame([SETTING.initialWindowSize, bytes]));
  }

  /** Reports that body bytes from the session were sent or discarded. */
  consume(bytes: number): void {
    this.#consumed += bytes;
    if (this.#consumed < WINDOW / 4) return;
    this.send(windowUpdateFrame(0, this.#consumed));
    this.#consumed = 0;
  }

  close(): void {
    this.#held.clear();
    this.#cancelDelay?.();
    this.#session?.destroy();
  }

  #endDelay(): void {
    this.#cancelDelay?.();
    this.#cancelDelay = undefined;
    this.#schedule();
  }

  /** The session must not get input while it is writing, because nghttp2 is not reentrant. */
  #schedule(): void {
    this.#flushing ??= setImmediate(() => this.#flush());
  }

  #flush(): void {
    const frames = this.#frames;
    this.#frames = [];
    this.#flushing = undefined;
    if (!this.#cancelDelay) {
      for (const held of this.#held.values()) frames.push(...held);
      this.#held.clear();
    }
    if (frames.length === 0 || this.#session?.destroyed) return;
    this.#session ??= this.#connect();
    this.#session.push(serialize(frames));
  }

  #connect(): Duplex {
    const session = new Duplex({
      read: () => undefined,
      writev: (chunks, done) => {
        this.#received(Buffer.concat([this.#rest, ...chunks.map(({ chunk }) => chunk)]));
        done();
      },
    });
    const ended = () => this.#events.failed(new ConnectionError(ERROR.internal, 'the session has ended'));
    session.on('error', ended).on('finish', ended).on('close', ended);
    // Without a dynamic table, header blocks can be reordered, dropped and mixed with prepared ones.
    const settings = settingsFrame(
      [SETTING.headerTableSize, 0],
      [SETTING.initialWindowSize, this.#streamWindow],
    );
    session.push(
      Buffer.concat([PREFACE, serialize([settings, windowUpdateFrame(0, WINDOW - DEFAULT_WINDOW)])]),
    );
    this.#events.connect(session);
    return session;
  }

  #received(bytes: Buffer): void {
    try {
      let at = 0;
      for (let frame = readFrame(bytes, at); frame; frame = readFrame(bytes, at)) {
        at += sizeOf(frame);
        const whole = this.#blocks.join(frame);
        if (whole) this.#deliver(whole);
      }
      this.#rest = at === bytes.length ? EMPTY : bytes.subarray(at);
      this.#events.done();
    } catch (error) {
      this.#events.failed(error);
    }
  }

  #deliver(frame: Frame): void {
    const { type, flags, id, payload } = frame;
    if (id !== 0) this.#events.frame(frame);
    else if (type === TYPE.settings && !(flags & FLAG.ack)) this.send(SETTINGS_ACK);
    else if (type === TYPE.goAway)
      throw new ConnectionError(payload.readUInt32BE(4), payload.toString('latin1', 8));
  }
}
