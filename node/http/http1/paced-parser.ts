import type { Server } from 'node:http';
import type { Socket } from 'node:net';
import { canShareBuffer, readIntoSharedBuffer } from '../messages/shared-buffer.ts';

// Node's server stops reading a connection whose pipelined requests pile up, but first parses all that it has read. One read
// can hold 2,000 requests, whose objects take a hundred times the memory of their bytes. So its parser gets each read in
// pieces, and those that it is not ready for stay bytes.

/** Maximum number of request heads in one piece. */
const HEADS_MAX = 16;
/** The end of a head. A body that contains it only arrives in smaller pieces. */
const HEAD_END = Buffer.from('\n\r\n');
const NO_BYTES = Buffer.alloc(0);

/** The undocumented properties that Node's server adds to a socket. */
interface ParsedSocket extends Socket {
  /** Whether responses have piled up. The parser must then get no bytes. */
  readonly _paused?: boolean;
}

/** For each connection, the function behind `stopParsing`. */
const stoppers = new WeakMap<Socket, () => Buffer>();

/** Takes a connection from its parser during an upgrade. Returns the bytes that were read, and that the parser has not got. */
export const stopParsing = (socket: Socket): Buffer => stoppers.get(socket)!();

function pieceLength(bytes: Buffer): number {
  let end = 0;
  for (let heads = 0; heads < HEADS_MAX; heads += 1) {
    const at = bytes.indexOf(HEAD_END, end);
    if (at < 0) return bytes.length;
    end = at + HEAD_END.length;
  }
  return end;
}

/** Lets `server` read a connection, and returns a function that gives it bytes which were read before. */
export function connectPaced(server: Server, socket: ParsedSocket): (bytes: Buffer) => void {
  server.emit('connection', socket);
  const parse = socket.listeners('data').at(-1) as (bytes: Buffer) => void;
  let rest: Buffer = NO_BYTES;
  const takeRest = (): Buffer => {
    const taken = rest;
    rest = NO_BYTES;
    return taken;
  };
  const received = (bytes: Buffer): void => {
    rest = bytes;
    while (rest.length > 0 && !socket._paused && !socket.isPaused()) {
      const piece = rest.subarray(0, pieceLength(rest));
      rest = rest.subarray(piece.length);
      parse(piece);
      // The connection ends, as after a malformed request.
      if (!socket.writable) takeRest();
    }
    const waiting = takeRest();
    if (waiting.length > 0) socket.pause().unshift(Buffer.from(waiting));
  };
  stoppers.set(socket, () => {
    socket.off('data', received);
    stopSharing?.();
    return takeRest();
  });
  // A further listener also stops the parser from reading the socket directly.
  socket.on('data', received).off('data', parse);
  // Parse a read in place, because a copy would slow uploads. Only bytes that must wait are copied into the stream.
  const arrived = (inbox: Buffer, length: number): void => {
    const bytes = inbox.subarray(0, length);
    if (socket.readableLength === 0) received(bytes);
    else socket.push(Buffer.from(bytes));
    // The stream may have started to read again, to fill its buffer.
    if (socket.isPaused()) socket.pause();
  };
  const stopSharing = canShareBuffer(socket) ? readIntoSharedBuffer(socket, arrived) : undefined;
  return received;
}
