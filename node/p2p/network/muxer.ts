import { Writable } from 'node:stream';
import type { MessageStream, StreamMuxerFactory } from '@libp2p/interface';
import { yamux } from '@libp2p/yamux';

type Yamux = ReturnType<ReturnType<typeof yamux>>;

/** Unsent bytes above which streams must wait. A connection writes once in each turn of the event loop. */
const UNSENT_BYTES_MAX = 512 * 1024;
/** Receive window for replies, bytes. With the usual 256 KiB, a large one would wait for updates, a round trip each. */
export const REPLY_WINDOW_BYTES = 8 << 20;

/**
 * Returns yamux 8.0 with four changes:
 * - A failed send aborts the connection. A new stream sends from a microtask, where an error would end the process.
 * - The frames of one event loop turn share a write. A TLS record per frame dominates the cost of small messages.
 * - The TLS records of one turn are decoded together. A body has 64 in each MiB, and each would be an event.
 * - A stream that this PoP opens starts with a large receive window.
 */
export function guardedYamux(init: Parameters<typeof yamux>[0]): () => Yamux {
  const create = yamux(init);
  return () => {
    const factory: Yamux = create();
    const createStreamMuxer = factory.createStreamMuxer.bind(factory);
    factory.createStreamMuxer = (connection: Parameters<StreamMuxerFactory['createStreamMuxer']>[0]) => {
      const flush = batchWrites(connection);
      batchReads(connection);
      const muxer = createStreamMuxer(connection);
      widenReplyWindows(muxer);
      const close = muxer.close.bind(muxer);
      // The transport closes next, and would lose the last batch.
      muxer.close = (options) => close(options).finally(flush);
      return muxer;
    };
    return factory;
  };
}

/**
 * Patches `connection.send` to batch the writes of one event loop turn and never throw. Returns a flush function. It writes
 * to the private socket of @libp2p/tls, which would wait after each piece, and joining them first would copy every body.
 */
function batchWrites(connection: MessageStream): () => void {
  const socket: unknown = Reflect.get(connection, 'socket');
  if (!(socket instanceof Writable))
    throw new Error('unsupported version of @libp2p/tls: `socket` is missing');
  const flush = () => socket.uncork();
  connection.send = (data) => {
    if (!socket.writable) {
      connection.abort(new Error('the connection has closed'));
      return false;
    }
    if (socket.writableCorked === 0) {
      socket.cork();
      setImmediate(flush);
    }
    for (const piece of data instanceof Uint8Array ? [data] : data) socket.write(piece);
    return socket.writableLength < UNSENT_BYTES_MAX;
  };
  return flush;
}

/** Patches the private method with which a connection passes on its buffer, to run once in each turn. */
function batchReads(connection: MessageStream): void {
  const dispatch: unknown = Reflect.get(connection, 'dispatchReadBuffer');
  if (typeof dispatch !== 'function')
    throw new Error('unsupported version of @libp2p/utils: `dispatchReadBuffer` is missing');
  let isDue = false;
  const flush = () => {
    isDue = false;
    dispatch.call(connection);
  };
  Reflect.set(connection, 'dispatchReadBuffer', () => {
    if (!isDue) setImmediate(flush);
    isDue = true;
  });
  // The muxer listens later, so it gets the last frames before it closes.
  connection.addEventListener('close', flush);
}

/** The private members of yamux that set the receive window of a stream. */
interface StreamMaker {
  _newStream(id: number, state: number, direction: string): { recvWindow: number };
}
const hasNewStream = (muxer: object): muxer is StreamMaker => '_newStream' in muxer;

function widenReplyWindows(muxer: object): void {
  if (!hasNewStream(muxer)) throw new Error('unsupported yamux version: `_newStream` is missing');
  const make = muxer._newStream.bind(muxer);
  muxer._newStream = (id, state, direction) => {
    const stream = make(id, state, direction);
    if (direction === 'outbound') stream.recvWindow = REPLY_WINDOW_BYTES;
    return stream;
  };
}
