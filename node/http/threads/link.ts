import { MessageChannel, type MessagePort } from 'node:worker_threads';
import type { ErrorCode } from '../../../protocol/core/errors.ts';
import type { Key16, ResourceKey } from '../../../protocol/core/ids.ts';
import type { LentFile } from '../../../protocol/core/ports/extents.ts';
import type { BegunFile, RequestHead } from '../messages/messages.ts';
import type { Arrival } from '../messages/stopwatch.ts';
import type { NamedSite, ThreadCopy } from './thread-cache.ts';

/** A batch leaves before the end of the turn if it has this many frames or bytes, so that both threads have work. */
const BATCH_FRAMES = 128;
const BATCH_BYTES = 1024 * 1024;
/** Number of received frames after which other events get their turn. */
const TURN_FRAMES = 256;

export type NamedFields = Record<string, string | string[]>;

export interface RelayedRequest extends Omit<RequestHead, 'socket'> {
  /** Channel of the connection. */
  readonly connection: number;
  readonly complete: boolean;
  readonly upgrade: boolean;
  readonly shouldKeepAlive: boolean;
  readonly isQueued: boolean;
  readonly begun: BegunFile | undefined;
  readonly arrival: Arrival;
  /** Set only for HTTP/2. */
  readonly endAfterHeaders: boolean | undefined;
}

export interface LentExtent extends LentFile {
  readonly position: number;
  readonly length: number;
}

/** A message between threads. A channel is a connection, a response, its extents, or the body of a request. */
export type LinkFrame =
  | readonly [type: 'copy', channel: 0, copy: ThreadCopy]
  | readonly [type: 'site', channel: 0, site: NamedSite]
  // The main thread closes the channel once it has sealed the resource, or declined to.
  | readonly [type: 'check', channel: number, key16: Key16]
  // See `ReplicaIndex.retain`. It lasts until the thread closes the channel.
  | readonly [type: 'retain', channel: number, file: ResourceKey]
  | readonly [type: 'connection', channel: number, address: string | undefined, encrypted: boolean]
  | readonly [type: 'request', channel: number, request: RelayedRequest]
  | readonly [type: 'read', channel: number, bodyChannel: number]
  | readonly [type: 'continue' | 'processing', channel: number]
  | readonly [type: 'hints' | 'trailers', channel: number, fields: NamedFields]
  | readonly [type: 'head', channel: number, status: number, fields: string[], shouldKeepAlive: boolean]
  | readonly [type: 'data', channel: number, bytes: Uint8Array]
  | readonly [type: 'extent', channel: number, extent: LentExtent]
  | readonly [type: 'load', channel: number, position: number, length: number]
  | readonly [type: 'unreadable', channel: number, code: ErrorCode]
  | readonly [type: 'taken', channel: number, bytes: number, failure: ErrorCode | undefined]
  | readonly [type: 'end', channel: number, bytes?: Uint8Array | string | undefined]
  // The sender of `wait` writes no more until it receives `drain`.
  | readonly [type: 'wait' | 'drain' | 'close', channel: number];

export type LinkReceiver = (frame: LinkFrame) => void;

/** One end of a link. It can be transferred to a thread. */
export interface LinkEnd {
  readonly port: MessagePort;
  /** Number of requests on their way in each direction, in shared memory. */
  readonly outgoing: Int32Array;
  readonly incoming: Int32Array;
}

export function linkEnds(): [LinkEnd, LinkEnd] {
  const { port1, port2 } = new MessageChannel();
  const counter = () => new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
  const [there, back] = [counter(), counter()];
  return [
    { port: port1, outgoing: there, incoming: back },
    { port: port2, outgoing: back, incoming: there },
  ];
}

/** Ordered channels between two threads. The frames of one turn of the event loop travel as one message. */
export class Link {
  readonly channels = new Map<number, LinkReceiver>();
  readonly #end: LinkEnd;
  readonly #otherwise: LinkReceiver;
  readonly #inbox: (readonly LinkFrame[])[] = [];
  #frames: LinkFrame[] = [];
  #buffers: ArrayBuffer[] = [];
  #bytes = 0;

  /** `otherwise` receives the frames of channels that are not open. If the other thread exits, all channels close. */
  constructor(end: LinkEnd, otherwise: LinkReceiver) {
    this.#end = end;
    this.#otherwise = otherwise;
    // Node delivers up to 1,000 messages in a row. Processing them here would stall the event loop for seconds.
    end.port.on('message', (frames: readonly LinkFrame[]) => {
      if (this.#inbox.push(frames) === 1) setImmediate(() => this.#receive());
    });
    end.port.once('close', () => {
      this.#inbox.length = 0;
      for (const [channel, receive] of this.channels) receive(['close', channel]);
    });
  }

  /** Number of requests that the other thread has not processed yet. */
  get backlog(): number {
    return Atomics.load(this.#end.outgoing, 0);
  }

  /** Copies bytes for the next frame. Sending a view directly would clone the whole buffer behind it. */
  copy(bytes: Uint8Array): Uint8Array {
    const copy = new Uint8Array(bytes);
    if (copy.length > 0) this.#buffers.push(copy.buffer);
    this.#bytes += copy.length;
    return copy;
  }

  send(frame: LinkFrame): void {
    if (frame[0] === 'request') Atomics.add(this.#end.outgoing, 0, 1);
    const frames = this.#frames.push(frame);
    if (frames >= BATCH_FRAMES || this.#bytes >= BATCH_BYTES) this.#flush();
    else if (frames === 1) setImmediate(() => this.#flush());
  }

  /** Closes a channel at both ends, unless it is already closed. */
  close(channel: number): void {
    if (this.channels.delete(channel)) this.send(['close', channel]);
  }

  #receive(): void {
    for (let count = 0; count < TURN_FRAMES;) {
      const frames = this.#inbox.shift();
      if (!frames) break;
      count += frames.length;
      for (const frame of frames) {
        if (frame[0] === 'request') Atomics.sub(this.#end.incoming, 0, 1);
        (this.channels.get(frame[1]) ?? this.#otherwise)(frame);
      }
    }
    this.#flush();
    if (this.#inbox.length > 0) setImmediate(() => this.#receive());
  }

  #flush(): void {
    if (this.#frames.length === 0) return;
    this.#end.port.postMessage(this.#frames, this.#buffers);
    this.#frames = [];
    this.#buffers = [];
    this.#bytes = 0;
  }
}
