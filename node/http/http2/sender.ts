import type { Writable } from 'node:stream';
import { BUFFERS } from '../messages/write-buffers.ts';
import {
  DEFAULT_WINDOW,
  FLAG,
  frameOf,
  headerFrames,
  type OutgoingFrame,
  PAYLOAD_MAX,
  serialize,
  sizeOf,
  TYPE,
} from './frames.ts';
import { NO_TABLE } from './hpack.ts';
import type { Stream } from './stream.ts';

/** Size at which a write takes no further frame, bytes. With the last frame, it fits into 128 KiB. */
const WRITE_BYTES = 111 * 1024;

/**
 * Sends the frames of a connection, within its flow-control windows (RFC 9113 §5.2). Streams take turns. Only one write
 * is in progress at a time, so a client that does not read occupies only one buffer.
 */
export class Sender {
  /** Bytes that the client accepts on the connection. */
  window = DEFAULT_WINDOW;
  /** Whether the next header block must acknowledge a table size (RFC 7541 §4.2). */
  owesTableSize = false;
  readonly #socket: Writable;
  readonly #onSent: (stream: Stream, frame: OutgoingFrame) => void;
  /** The frames of the next write. */
  #frames: OutgoingFrame[] = [];
  /** Streams with a queue, in the order of their turns. */
  #waiting: Stream[] = [];
  /** The buffer of the write in progress. */
  #buffer: Buffer | undefined;
  #isEnding = false;
  #scheduled: NodeJS.Immediate | undefined;

  /** @param onSent called for each frame or header block that leaves the queue of a stream */
  constructor(socket: Writable, onSent: (stream: Stream, frame: OutgoingFrame) => void) {
    this.#socket = socket;
    this.#onSent = onSent;
  }

  /** Number of control frames that are not written yet. */
  get backlog(): number {
    return this.#frames.length;
  }

  /** Adds a frame that overtakes the queues of all streams. */
  control(frame: OutgoingFrame): void {
    if (!this.#isEnding) this.#frames.push(frame);
  }

  enqueue(stream: Stream, frame: OutgoingFrame): void {
    if (stream.queue.push(frame) === 1) this.#waiting.push(stream);
  }

  discard(stream: Stream): void {
    if (stream.queue.length === 0) return;
    stream.queue.length = 0;
    this.#waiting = this.#waiting.filter((other) => other !== stream);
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

  flush(): void {
    if (this.#buffer || !this.#socket.writable) return;
    this.#takeTurns();
    const frames = this.#frames;
    if (frames.length > 0) {
      this.#frames = [];
      this.#socket.write(serialize(frames, this.#allocate), this.#written);
    }
    if (this.#isEnding) this.#socket.end();
  }

  readonly #allocate = (size: number): Buffer => {
    this.#buffer = BUFFERS.take(size);
    return this.#buffer.subarray(0, size);
  };

  readonly #written = (error?: Error | null): void => {
    if (error || !this.#buffer) return;
    BUFFERS.release(this.#buffer);
    this.#buffer = undefined;
    this.flush();
  };

  #takeTurns(): void {
    if (this.#waiting.length === 0) return;
    const blocked: Stream[] = [];
    for (let bytes = 0; bytes < WRITE_BYTES; ) {
      const stream = this.#waiting.shift();
      if (!stream) break;
      const frame = this.#next(stream);
      if (!frame) {
        blocked.push(stream);
        continue;
      }
      if (frame.type === TYPE.headers) this.#addHeaders(frame);
      else this.#frames.push(frame);
      bytes += sizeOf(frame);
      if (stream.queue.length > 0) this.#waiting.push(stream);
      this.#onSent(stream, frame);
    }
    if (blocked.length > 0) this.#waiting.unshift(...blocked);
  }

  /** Takes as much from the start of a queue as one frame and the windows allow. */
  #next(stream: Stream): OutgoingFrame | undefined {
    const { queue, id } = stream;
    const first = queue[0];
    if (first?.type !== TYPE.data || first.payload.length === 0) return queue.shift();
    const { flags, payload } = first;
    const length = Math.min(payload.length, PAYLOAD_MAX, stream.sendWindow, this.window);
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
