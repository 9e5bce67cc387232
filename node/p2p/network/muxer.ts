import type { MessageStream, StreamMuxerFactory } from '@libp2p/interface';
import { yamux } from '@libp2p/yamux';

type Yamux = ReturnType<ReturnType<typeof yamux>>;

/** Batch size that triggers a write, bytes. TLS splits larger writes into records of this size anyway. */
const RECORD_BYTES = 16 * 1024;
/** Consumed part of the receive window that triggers a window update, bytes. */
const UPDATE_BYTES = 32 * 1024;
/** Receive window for replies, bytes. With the usual 256 KiB, a large one would wait for updates, a round trip each. */
const REPLY_WINDOW_BYTES = 4 << 20;

/**
 * Returns yamux 8.0 with four changes:
 * - A failed send aborts the connection. A new stream sends from a microtask, where an error would end the process.
 * - The frames of one event loop turn share a write. A TLS record per frame dominates the cost of small messages.
 * - Small data frames share one window update.
 * - A stream that this PoP opens starts with a large receive window.
 */
export function guardedYamux(init: Parameters<typeof yamux>[0]): () => Yamux {
  const create = yamux(init);
  return () => {
    const factory: Yamux = create();
    const createStreamMuxer = factory.createStreamMuxer.bind(factory);
    factory.createStreamMuxer = (connection: Parameters<StreamMuxerFactory['createStreamMuxer']>[0]) => {
      const flush = batchWrites(connection);
      const muxer = createStreamMuxer(connection);
      batchWindowUpdates(muxer);
      const close = muxer.close.bind(muxer);
      // The transport closes next, and would lose the last batch.
      muxer.close = (options) => close(options).finally(flush);
      return muxer;
    };
    return factory;
  };
}

/** Patches `connection.send` to batch the writes of one event loop turn and never throw. Returns a flush function. */
function batchWrites(connection: MessageStream): () => boolean {
  const send = connection.send.bind(connection);
  let waiting: Uint8Array[] = [];
  let bytes = 0;
  const flush = (): boolean => {
    const [first, ...others] = waiting;
    waiting = [];
    bytes = 0;
    if (first === undefined) return true;
    try {
      // Concatenate, because @libp2p/tls writes each piece of a list separately and waits in between.
      return send(others.length === 0 ? first : Buffer.concat([first, ...others]));
    } catch (error) {
      connection.abort(error instanceof Error ? error : new Error(String(error)));
      return false;
    }
  };
  connection.send = (data) => {
    const piece = data instanceof Uint8Array ? data : data.subarray();
    waiting.push(piece);
    bytes += piece.length;
    if (bytes >= RECORD_BYTES) return flush();
    if (waiting.length === 1) setImmediate(flush);
    return !connection.writableNeedsDrain;
  };
  return flush;
}

/** Private members of a yamux stream that control window updates. */
interface Windowed {
  state: number;
  recvWindow: number;
  readonly recvWindowCapacity: number;
  sendWindowUpdate(): void;
}
interface StreamMaker {
  _newStream(id: number, state: number, direction: string): Windowed;
}
const hasNewStream = (muxer: object): muxer is StreamMaker => '_newStream' in muxer;

/** Stream states in which a window update may be delayed. In all others, it carries a flag. */
const SYN_SENT = 1;
const ESTABLISHED = 3;

function batchWindowUpdates(muxer: object): void {
  if (!hasNewStream(muxer)) throw new Error('unsupported yamux version: `_newStream` is missing');
  const make = muxer._newStream.bind(muxer);
  muxer._newStream = (id, state, direction) => {
    const stream = make(id, state, direction);
    if (direction === 'outbound') stream.recvWindow = REPLY_WINDOW_BYTES;
    const update = stream.sendWindowUpdate.bind(stream);
    stream.sendWindowUpdate = () => {
      const mayWait = stream.state === ESTABLISHED || stream.state === SYN_SENT;
      if (!mayWait || stream.recvWindow - stream.recvWindowCapacity >= UPDATE_BYTES) update();
    };
    return stream;
  };
}
