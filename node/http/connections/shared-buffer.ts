import { type Server, Socket, type SocketConstructorOpts } from 'node:net';

/** Read buffer for all connections of a thread. Sharing is safe because each read is processed synchronously. */
const SHARED_BUFFER = Buffer.alloc(64 * 1024);

/** A socket whose incoming bytes go to a callback. */
export interface SocketReader {
  readonly socket: Socket;
  /** Stops the callbacks. The socket emits further bytes as ordinary `data` events. */
  leave(): void;
}

/** The private members of a socket that are needed to move its handle. Node offers `onread` only for new sockets. */
interface SocketInternals extends Socket {
  _handle?: (SocketConstructorOpts['handle'] & { readonly useUserBuffer?: unknown }) | null;
  _server?: Server | null;
  server?: Server | null;
}

/**
 * Reads an accepted connection into the shared buffer, if Node supports it. Allocating a buffer for each read would
 * cost a fifth of a hit. The bytes are valid only until `received` returns. Use the returned socket instead of
 * `accepted`.
 */
export function readIntoSharedBuffer(
  accepted: SocketInternals,
  server: Server,
  received: (bytes: Buffer, length: number) => void,
): SocketReader {
  const handle = accepted._handle;
  if (!handle || typeof handle.useUserBuffer !== 'function') return readDataEvents(accepted, received);
  let left = false;
  const callback = (length: number): boolean => {
    if (left) return socket.push(Buffer.from(SHARED_BUFFER.subarray(0, length)));
    received(SHARED_BUFFER, length);
    return true;
  };
  accepted._handle = null;
  const options = { handle, allowHalfOpen: true, onread: { buffer: SHARED_BUFFER, callback } };
  const socket: SocketInternals = new Socket(options);
  // The server needs these references to count its connections.
  socket.server = server;
  socket._server = server;
  accepted._server = null;
  return {
    socket,
    leave: () => {
      left = true;
    },
  };
}

function readDataEvents(socket: Socket, received: (bytes: Buffer, length: number) => void): SocketReader {
  const listener = (bytes: Buffer) => received(bytes, bytes.length);
  socket.on('data', listener);
  return { socket, leave: () => void socket.off('data', listener) };
}
