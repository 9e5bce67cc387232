import type { Socket } from 'node:net';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Transit } from '../messages/transit.ts';
import { fitsOneWrite, writeFilled } from '../messages/write-buffers.ts';
import { REST_BYTES, writeBytesOf } from '../messages/write-lengths.ts';
import {
  DEFAULT_WINDOW,
  FLAG,
  FRAME_HEADER_BYTES,
  frameOf,
  headerFrames,
  type OutgoingFrame,
  PAYLOAD_MAX,
  serialize,
  sizeOf,
  TYPE,
  UINT31_MAX,
  writeHeader,
} from './frames.ts';
import { NO_TABLE } from './hpack.ts';
import { Pace, RECORD_BYTES } from './pace.ts';
import type { QueuedFrame, Stream } from './stream.ts';
import { StreamTurns } from './turns.ts';

/** Payload of the frames of an extent, bytes. Each then fills one TLS record. */
const RECORD_PAYLOAD = RECORD_BYTES - FRAME_HEADER_BYTES;

type OnSent = (stream: Stream, frame: OutgoingFrame, length: number) => void;

/** The bytes of an extent that end a write. They are read straight into their frames. */
interface Run {
  readonly stream: Stream;
  readonly frame: OutgoingFrame;
  readonly transit: Transit;
  readonly length: number;
}

/**
 * Sends the frames of a connection, within its flow-control windows (RFC 9113 §5.2). Only one write
 * is in progress at a time, so a client that does not read occupies only one buffer.
 */
export class Sender {
  /** Bytes that the client accepts on the connection. */
  window = DEFAULT_WINDOW;
  /** Whether the next header block must acknowledge a table size (RFC 7541 §4.2). */
  owesTableSize = false;
  readonly #socket: Socket;
  readonly #clock: Clock;
  readonly #onSent: OnSent;
  /** The frames of the next write. */
  #frames: OutgoingFrame[] = [];
  readonly #turns = new StreamTurns();
  /** Only connections with priorities need one. */
  #pace: Pace | undefined;
  #isWriting = false;
  #isEnding = false;
  #scheduled: NodeJS.Immediate | undefined;

  /** @param onSent called for each frame or header block that leaves the queue of a stream */
  constructor(socket: Socket, clock: Clock, onSent: OnSent) {
    this.#socket = socket;
    this.#clock = clock;
    this.#onSent = onSent;
  }

  /** Number of control frames that are not written yet. */
  get backlog(): number {
    return this.#frames.length;
  }

  /** Bytes that all streams have sent. */
  get sentBytes(): number {
    return this.#turns.sentBytes;
  }

  get followsPriorities(): boolean {
    return this.#turns.followsPriorities;
  }

  followPriorities(): void {
    this.#turns.followsPriorities = true;
    this.#pace ??= new Pace(this.#socket, this.#clock);
  }

  /** Adds a frame that overtakes the queues of all streams. */
  control(frame: OutgoingFrame): void {
    if (!this.#isEnding) this.#frames.push(frame);
  }

  enqueue(stream: Stream, frame: QueuedFrame): void {
    if (stream.queue.push(frame) === 1) this.#turns.add(stream);
  }

  discard(stream: Stream): void {
    if (stream.queue.length === 0) return;
    for (const { transit } of stream.queue.splice(0)) transit?.end();
    this.#turns.remove(stream);
  }

  /** Makes the next write the last one. */
  end(): void {
    this.#isEnding = true;
  }

  /** Flushes after this turn of the event loop, so that its frames share a write. */
  flushSoon(): void {
    this.#scheduled ??= setImmediate(() => {
      this.#scheduled = undefined;
      this.flush();
    });
  }

  readonly flush = (): void => {
    if (this.#isWriting || !this.#socket.writable) return;
    const run = this.#takeTurns();
    const frames = this.#frames;
    if (frames.length > 0 || run) {
      this.#frames = [];
      this.#isWriting = true;
      let size = run ? run.length + FRAME_HEADER_BYTES * Math.ceil(run.length / RECORD_PAYLOAD) : 0;
      for (const frame of frames) size += sizeOf(frame);
      this.#pace?.wrote(size);
      const fill = (bytes: Buffer) => {
        const at = serialize(frames, bytes);
        return run ? this.#addRun(run, bytes, at) : at;
      };
      writeFilled(this.#socket, size, fill, this.#written);
    }
    if (this.#isEnding) this.#socket.end();
  };

  readonly #written = (error?: Error | null): void => {
    if (error) return;
    this.#isWriting = false;
    this.flush();
  };

  /** Moves frames from the queues to the next write, until that is full or it is the turn of an extent. */
  #takeTurns(): Run | undefined {
    if (this.#turns.isEmpty) return undefined;
    const most = this.#pace?.nextWrite() ?? UINT31_MAX;
    const blocked: Stream[] = [];
    let run: Run | undefined;
    for (
      let bytes = 0;
      !run && bytes + FRAME_HEADER_BYTES < most && fitsOneWrite(this.#socket, bytes + PAYLOAD_MAX);
    ) {
      const stream = this.#turns.take();
      const first = stream?.queue[0];
      if (!stream || !first) break;
      if (first.transit) {
        const length = Math.min(most, writeBytesOf(this.#socket));
        const room = Math.max(1, length - FRAME_HEADER_BYTES * Math.ceil(length / RECORD_BYTES) - bytes);
        run = this.#runOf(stream, first, first.transit, room);
        if (!run) blocked.push(stream);
        continue;
      }
      const frame = this.#next(stream, most - bytes - FRAME_HEADER_BYTES);
      if (!frame) {
        blocked.push(stream);
        continue;
      }
      if (frame.type === TYPE.headers) this.#addHeaders(frame);
      else this.#frames.push(frame);
      bytes += sizeOf(frame);
      this.#turns.sent(stream, frame.payload.length);
      this.#onSent(stream, frame, frame.payload.length);
    }
    if (blocked.length > 0) this.#turns.restore(blocked);
    return run;
  }

  #runOf(stream: Stream, frame: OutgoingFrame, transit: Transit, room: number): Run | undefined {
    const wanted = transit.left <= room + REST_BYTES ? transit.left : room;
    const allowed = Math.min(wanted, stream.sendWindow, this.window);
    const length = allowed > 0 ? transit.ready(allowed, this.flush) : 0;
    return length > 0 ? { stream, frame, transit, length } : undefined;
  }

  /** Writes the frames of a run at `start`, and returns their end. If its file fails, it writes none. */
  #addRun({ stream, frame, transit, length }: Run, bytes: Buffer, start: number): number {
    const isLast = length === transit.left;
    const views: Uint8Array[] = [];
    let at = start;
    for (let left = length; left > 0; left -= RECORD_PAYLOAD) {
      const size = Math.min(left, RECORD_PAYLOAD);
      writeHeader(bytes, at, frame, isLast && size === left ? frame.flags : 0, size);
      at += FRAME_HEADER_BYTES + size;
      views.push(bytes.subarray(at - size, at));
    }
    try {
      transit.copyTo(views);
    } catch (failure) {
      transit.end(failure);
      return start;
    }
    stream.sendWindow -= length;
    this.window -= length;
    if (isLast) stream.queue.shift();
    this.#turns.sent(stream, length);
    if (isLast) transit.end();
    this.#onSent(stream, isLast ? frame : frameOf(TYPE.data, 0, stream.id), length);
    return at;
  }

  /** Takes as much from the start of a queue as one frame, the write and the windows allow. */
  #next(stream: Stream, room: number): OutgoingFrame | undefined {
    const { queue, id } = stream;
    const first = queue[0];
    if (first?.type !== TYPE.data || first.payload.length === 0) return queue.shift();
    const { flags, payload } = first;
    const length = Math.min(payload.length, room, PAYLOAD_MAX, stream.sendWindow, this.window);
    if (length <= 0) return undefined;
    stream.sendWindow -= length;
    this.window -= length;
    if (length === payload.length) return queue.shift();
    queue[0] = frameOf(TYPE.data, flags, id, payload.subarray(length));
    return frameOf(TYPE.data, flags & ~FLAG.endStream, id, payload.subarray(0, length));
  }

  #addHeaders({ id, flags, payload }: OutgoingFrame): void {
    const block = this.owesTableSize ? Buffer.concat([NO_TABLE, payload]) : payload;
    this.owesTableSize = false;
    for (const frame of headerFrames(id, flags, block)) this.#frames.push(frame);
  }
}
