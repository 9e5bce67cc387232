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

/** The undocumented properties that Node's server adds to a socket. */
interface ParsedSocket extends Socket {
  /** Null after an upgrade. */
  readonly parser?: object | null;
  /** Whether responses have piled up. The parser must then get no bytes. */
  readonly _paused?: boolean;
}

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
  const { parser } = socket;
  const parse = socket.listeners('data').at(-1) as (bytes: Buffer) => void;
  const received = (bytes: Buffer): void => {
    let rest = bytes;
    while (rest.length > 0 && socket.parser === parser && !socket._paused && !socket.isPaused()) {
      const length = pieceLength(rest);
      parse(rest.subarray(0, length));
      rest = rest.subarray(length);
      // The connection ends, as after a malformed request.
      if (!socket.writable) return;
    }
    const isUpgraded = socket.parser !== parser;
    if (isUpgraded) {
      socket.off('data', received);
      stopSharing?.();
    }
    if (rest.length === 0) return;
    if (isUpgraded) socket.unshift(Buffer.concat([socket.read() ?? Buffer.alloc(0), rest]));
    else socket.pause().unshift(Buffer.from(rest));
  };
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
