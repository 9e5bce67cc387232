import type { Socket } from 'node:net';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Limit } from '../../../protocol/core/ports/metrics.ts';
import {
  checkShape,
  EMPTY,
  ERROR,
  ensure,
  FLAG,
  type Frame,
  PREFACE,
  readFrame,
  sizeOf,
  TYPE,
} from './frames.ts';
import { HeaderBlocks } from './header-blocks.ts';

/** Number of frames after which other connections get their turn. Each KiB of payload counts as a further frame. */
const FRAMES_PER_TURN = 512;

export interface ReceiverEvents {
  /** Handles a well-formed frame or a complete header block. The payload is valid only during the call. */
  frame(frame: Frame): void;
  /** Called after the last frame of a read. */
  done(): void;
  /** Reports malformed input, or an error that `frame` has thrown. */
  failed(error: unknown): void;
  /** Reports that the preface or a header block has stayed incomplete for too long. */
  late(): void;
}

/** Reads the preface and the frames of a client. */
export class Receiver {
  readonly #socket: Socket;
  readonly #clock: Clock;
  readonly #headTimeout: Limit;
  readonly #events: ReceiverEvents;
  readonly #blocks = new HeaderBlocks();
  #expects: 'preface' | 'settings' | 'frames' | 'nothing' = 'preface';
  /** Bytes that are received but not parsed yet. */
  #rest = EMPTY;
  #turn = FRAMES_PER_TURN;
  #cancelTimeout: (() => void) | undefined;

  constructor(socket: Socket, clock: Clock, headTimeout: Limit, events: ReceiverEvents) {
    this.#socket = socket;
    this.#clock = clock;
    this.#headTimeout = headTimeout;
    this.#events = events;
  }

  stop(): void {
    this.#expects = 'nothing';
    this.#headArrived();
  }

  /** Processes the first `length` bytes of `inbox`, and keeps no reference to it. */
  readonly receive = (inbox: Buffer, length: number): void => {
    if (this.#expects === 'nothing') {
      this.#socket.pause();
      return;
    }
    const end = this.#rest.length + length;
    const bytes = end === length ? inbox : Buffer.concat([this.#rest, inbox], end);
    try {
      const parsed = this.#parse(bytes, end);
      this.#rest = parsed === end ? EMPTY : Buffer.from(bytes.subarray(parsed, end));
      if (this.#turn <= 0) this.#socket.pause();
      else if (this.#awaitsHead)
        this.#cancelTimeout ??= this.#clock.after(this.#headTimeout.max, this.#events.late);
      this.#events.done();
    } catch (error) {
      this.#events.failed(error);
    }
  };

  /** Returns the number of bytes that it has processed. */
  #parse(bytes: Buffer, end: number): number {
    let at = 0;
    if (this.#expects === 'preface') {
      at = Math.min(end, PREFACE.length);
      ensure(PREFACE.compare(bytes, 0, at, 0, at) === 0, ERROR.protocol, 'the preface is invalid');
      if (at < PREFACE.length) return 0;
      this.#expects = 'settings';
    }
    while (this.#turn > 0) {
      const frame = readFrame(bytes, at, end);
      if (!frame) break;
      at += sizeOf(frame);
      this.#deliver(frame);
      this.#turn -= 1 + (frame.payload.length >> 10);
      if (this.#turn <= 0) setImmediate(() => this.#nextTurn());
    }
    return at;
  }

  #deliver(frame: Frame): void {
    if (this.#expects === 'settings') {
      ensure(
        frame.type === TYPE.settings && !(frame.flags & FLAG.ack),
        ERROR.protocol,
        'the preface lacks SETTINGS',
      );
      this.#expects = 'frames';
    }
    checkShape(frame);
    const whole = this.#blocks.join(frame);
    if (!whole) return;
    this.#headArrived();
    this.#events.frame(whole);
  }

  #nextTurn(): void {
    this.#turn = FRAMES_PER_TURN;
    this.receive(EMPTY, 0);
    if (this.#turn > 0 && this.#expects !== 'nothing') this.#socket.resume();
  }

  get #awaitsHead(): boolean {
    const startsHeaders = this.#rest.length > 3 && this.#rest[3] === TYPE.headers;
    return this.#expects !== 'frames' || this.#blocks.isIncomplete || startsHeaders;
  }

  #headArrived(): void {
    this.#cancelTimeout?.();
    this.#cancelTimeout = undefined;
  }
}
