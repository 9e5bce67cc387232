import { type Server, Socket, type SocketConstructorOpts } from 'node:net';

/** Where all connections of a thread are read to, one at a time: a read is dealt with before the next one. */
const SHARED_BUFFER = Buffer.alloc(64 * 1024);

/** A connection and how it is read. */
export interface SocketReader {
  readonly socket: Socket;
  /** From here on what comes is for the listeners of the socket, as with any other. */
  leave(): void;
}

/** What of a socket's inside is needed; Node documents `onread` for clients alone, though it serves servers as well. */
interface Inside {
  _handle: Handle | null;
  _server: Server | null;
  server: Server | null;
}
interface Handle {
  readonly useUserBuffer?: unknown;
}

/**
 * Has an accepted connection read into one buffer that all connections share, where Node can do so, instead of into new
 * memory for every read, which costs a fifth of a hit. What `received` is given is good until it returns; the socket
 * that was accepted is of no use any more.
 */
export function readIntoSharedBuffer(
  accepted: Socket,
  server: Server,
  received: (bytes: Buffer, length: number) => void,
): SocketReader {
  const before = accepted as unknown as Inside;
  const handle = before._handle;
  if (!handle || typeof handle.useUserBuffer !== 'function') return readDataEvents(accepted, received);
  let left = false;
  const callback = (length: number): boolean => {
    if (left) return socket.push(Buffer.from(SHARED_BUFFER.subarray(0, length)));
    received(SHARED_BUFFER, length);
    return true;
  };
  before._handle = null;
  const options = { handle, allowHalfOpen: true, onread: { buffer: SHARED_BUFFER, callback } };
  const socket = new Socket(options as unknown as SocketConstructorOpts);
  const after = socket as unknown as Inside;
  // The server counts its connections by this.
  after.server = server;
  after._server = server;
  before._server = null;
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
