import type { Stream } from '@libp2p/interface';
import { PresageError } from '../../../protocol/core/errors.ts';
import { leftGarbage } from '../../platform/garbage.ts';

/**
 * Size of a frame header on a request stream: `payload length (4, big endian) | call (4) | kind (1)`. The reader checks
 * the length before it allocates memory for the payload.
 */
export const HEADER_BYTES = 9;
const EMPTY_HEADER = new Uint8Array(HEADER_BYTES);

/** Maximum payload of a `REFUSED` frame, bytes. It holds an error code and a message. */
export const REFUSAL_BYTES = 512;

/** Frame kinds that the client sends. */
export const CALL = 0;
export const CANCEL = 1;
/** A call whose reply the client does not want. Only for protocols that are newer than this kind. */
export const TELL = 2;
/** Frame kinds that the server sends. */
export const REPLY = 16;
export const BUSY = 17;
export const REFUSED = 18;
/** Precedes the reply; see `StreamProtocol.partBytes`. */
export const PART = 19;

/** Maximum size of one write to the stream, bytes. More would only wait in its write buffer. */
const SLICE_BYTES = 256 * 1024;
/** Size up to which a payload is copied after the header, so that a small frame takes a single write. */
const JOIN_BYTES = 16 * 1024;

/** Data as libp2p delivers it. */
type Data = Uint8Array | Iterable<Uint8Array>;

export interface FrameSink {
  /** Returns the maximum payload of a frame kind, bytes, or `undefined` if the kind is not allowed. */
  limit(kind: number): number | undefined;
  /** Whether the payload is wanted; otherwise it is skipped without being stored. */
  begin(call: number, kind: number, bytes: number): boolean;
  end(call: number, kind: number, payload: Uint8Array): void;
}

export interface FrameReader {
  push(data: Data): void;
  /** Whether a frame is only partly received. */
  readonly partial: boolean;
}

/** Splits received data into frames. If `push` throws `WIRE_TOO_LARGE` or `WIRE_SCHEMA`, abort the stream. */
export function frameReader(sink: FrameSink): FrameReader {
  const header = Buffer.alloc(HEADER_BYTES);
  let headerBytes = 0;
  let payload: Uint8Array | undefined;
  let left = 0;
  let call = 0;
  let kind = 0;

  const open = () => {
    left = header.readUInt32BE(0);
    call = header.readUInt32BE(4);
    kind = header.readUInt8(8);
    const limit = sink.limit(kind);
    if (limit === undefined) throw new PresageError('WIRE_SCHEMA', `a frame of unknown kind ${kind}`);
    if (left > limit) throw new PresageError('WIRE_TOO_LARGE', `a frame of ${left} bytes, at most ${limit}`);
    leftGarbage(left);
    payload = sink.begin(call, kind, left) ? new Uint8Array(Buffer.allocUnsafeSlow(left).buffer) : undefined;
  };
  const close = () => {
    headerBytes = 0;
    const whole = payload;
    payload = undefined;
    if (whole !== undefined) sink.end(call, kind, whole);
  };
  const piece = (bytes: Uint8Array) => {
    let at = 0;
    while (at < bytes.length) {
      if (headerBytes < HEADER_BYTES) {
        const take = Math.min(HEADER_BYTES - headerBytes, bytes.length - at);
        header.set(bytes.subarray(at, at + take), headerBytes);
        headerBytes += take;
        at += take;
        if (headerBytes < HEADER_BYTES) return;
        open();
      } else {
        const take = Math.min(left, bytes.length - at);
        payload?.set(bytes.subarray(at, at + take), payload.length - left);
        left -= take;
        at += take;
      }
      if (left === 0) close();
    }
  };
  return {
    push(data) {
      if (data instanceof Uint8Array) piece(data);
      else for (const bytes of data) piece(bytes);
    },
    get partial() {
      return headerBytes > 0;
    },
  };
}

/**
 * Resolves when the stream accepts more data. Uses the `drain` event, because libp2p 3.3 reuses the promise of
 * `stream.onDrain()`: it resolves immediately from the second call on, which defeats backpressure.
 */
export async function drained(stream: Stream): Promise<void> {
  while (stream.writableNeedsDrain && stream.writeStatus === 'writable') {
    await new Promise<void>((resolve) => {
      const done = () => {
        stream.removeEventListener('drain', done);
        stream.removeEventListener('close', done);
        resolve();
      };
      stream.addEventListener('drain', done);
      stream.addEventListener('close', done);
    });
  }
  if (stream.writeStatus !== 'writable') throw new PresageError('PEER_UNKNOWN', 'the stream has closed');
}

export type Payload = Uint8Array | readonly Uint8Array[];

interface Outgoing {
  readonly call: number;
  readonly kind: number;
  readonly payload: Payload;
  readonly done?: () => void;
}

export interface FrameWriter {
  /** Queues a frame. Calls `done` when its last byte is written, or when it is dropped because the stream failed. */
  push(call: number, kind: number, payload: Payload, done?: () => void): void;
  /** Number of frames that are queued or being sent. */
  readonly pending: number;
}

/** Sends frames one after another, waiting whenever the stream's buffer is full. */
export function frameWriter(stream: Stream, failed: (error: unknown) => void): FrameWriter {
  const queue: Outgoing[] = [];
  let running = false;

  const write = async ({ call, kind, payload, done }: Outgoing) => {
    await drained(stream);
    const pieces = payload instanceof Uint8Array ? [payload] : payload;
    const last = pieces.at(-1) ?? new Uint8Array();
    const joined = last.length <= JOIN_BYTES ? last.length : 0;
    const head = Buffer.concat([EMPTY_HEADER, ...pieces.slice(0, -1), last.subarray(0, joined)]);
    head.writeUInt32BE(head.length - HEADER_BYTES + last.length - joined, 0);
    head.writeUInt32BE(call, 4);
    head[8] = kind;
    if (!stream.send(head)) await drained(stream);
    for (let at = joined; at < last.length; at += SLICE_BYTES) {
      if (!stream.send(last.subarray(at, at + SLICE_BYTES))) await drained(stream);
    }
    leftGarbage(last.length);
    done?.();
  };
  const run = async () => {
    running = true;
    try {
      for (let next = queue[0]; next !== undefined; next = queue[0]) {
        await write(next);
        queue.shift();
      }
    } catch (error) {
      failed(error);
      for (const dropped of queue.splice(0)) dropped.done?.();
    } finally {
      running = false;
    }
  };
  return {
    push(call, kind, payload, done) {
      queue.push({ call, kind, payload, ...(done && { done }) });
      if (!running) void run();
    },
    get pending() {
      return queue.length;
    },
  };
}
