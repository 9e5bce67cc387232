import { Socket } from 'node:net';
import { PIECE_BYTES } from '../../../protocol/core/ports/blobs.ts';
import { countRead, trackReads } from '../../platform/inflow.ts';

/** Read buffer for all connections of a thread. Sharing is safe because each read is processed synchronously. */
const LONG_BUFFER = Buffer.alloc(PIECE_BYTES);
const SHARED_BUFFER = LONG_BUFFER.subarray(0, 64 * 1024);

/** The private members behind the option `onread`, which Node offers only for outgoing connections. */
const SYMBOLS = Object.getOwnPropertySymbols(new Socket());
const BUFFER = SYMBOLS.find(({ description }) => description === 'kBuffer');
const CALLBACK = SYMBOLS.find(({ description }) => description === 'kBufferCb');

interface SocketInternals extends Socket {
  readonly _handle?: { useUserBuffer?(buffer: Buffer): void } | null;
}

/** Whether the reads of `readIntoSharedBuffer` bypass the stream of a socket. */
export const canShareBuffer = (socket: SocketInternals): boolean =>
  Boolean(BUFFER && CALLBACK && socket._handle?.useUserBuffer);

/**
 * Reads a plain or TLS connection into the shared buffer, if Node supports it. Allocating a buffer for each read would
 * cost a fifth of a hit. The bytes are valid only until `received` returns. Returns a function that stops the callbacks,
 * after which the socket emits ordinary `data` events.
 */
export function readIntoSharedBuffer(
  socket: SocketInternals,
  received: (bytes: Buffer, length: number) => void,
): () => void {
  if (!BUFFER || !CALLBACK || !socket._handle?.useUserBuffer) {
    const listener = (bytes: Buffer) => received(bytes, bytes.length);
    socket.on('data', listener);
    return () => socket.off('data', listener);
  }
  Reflect.set(socket, BUFFER, LONG_BUFFER);
  Reflect.set(socket, CALLBACK, (length: number) => {
    received(LONG_BUFFER, length);
    countRead(socket, length);
  });
  socket._handle.useUserBuffer(SHARED_BUFFER);
  const forget = trackReads(socket);
  return () => {
    forget();
    Reflect.set(socket, CALLBACK, (length: number) =>
      socket.push(Buffer.from(LONG_BUFFER.subarray(0, length))),
    );
  };
}

/** Sets the length of the reads of `readIntoSharedBuffer`. Long ones save time, but a slow reader keeps them in memory. */
export function useLongReads(socket: SocketInternals, areLong: boolean): void {
  if (BUFFER && CALLBACK) socket._handle?.useUserBuffer?.(areLong ? LONG_BUFFER : SHARED_BUFFER);
}
