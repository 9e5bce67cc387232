import type { Socket } from 'node:net';
import type { Transit } from '../messages/transit.ts';
import { writeFilled, writeJoined } from '../messages/write-buffers.ts';
import { REST_BYTES, WRITE_BYTES, writeBytesOf } from '../messages/write-lengths.ts';

const NO_BYTES = Buffer.alloc(0);
/** Bytes after which other connections get their turn. A plain socket of a fast client never makes its writer wait. */
const TURN_BYTES = 768 * 1024;

/**
 * Writes an HTTP/1.1 head, which may be empty, and an extent. It copies the bytes. With `sendfile`, the socket would keep
 * the pages of the file, and a later write to them would reach the client unnoticed.
 */
export function pump(socket: Socket, head: string, transit: Transit): void {
  let unsent = head;
  let turnEnd = TURN_BYTES;

  function step(error?: Error | null): void {
    if (transit.isEnded) return;
    try {
      if (error || !socket.writable) transit.end();
      else if (socket.writableLength > 0 || socket.writableCorked > 0) socket.write(NO_BYTES, step);
      else if (transit.taken < turnEnd) write();
      else {
        turnEnd += TURN_BYTES;
        setImmediate(step);
      }
    } catch (failure) {
      transit.end(failure);
    }
  }

  function write(): void {
    const length = transit.ready(nextCopy(writeBytesOf(socket) - unsent.length, transit.left), step);
    if (length === 0) return;
    copy(length);
    if (transit.left === 0) transit.end();
  }

  function copy(length: number): void {
    const text = unsent;
    unsent = '';
    const fill = (buffer: Buffer) => {
      if (text) buffer.write(text, 'latin1');
      transit.copyTo([buffer.subarray(text.length, text.length + length)]);
      return text.length + length;
    };
    writeFilled(socket, text.length + length, fill, step);
  }

  if (head.length > WRITE_BYTES.short / 2) {
    writeJoined(socket, head, undefined);
    unsent = '';
  }
  step();
}

/** Returns the length of the next copy. Writes fill whole TLS records, but a short rest does not get its own. */
function nextCopy(room: number, left: number): number {
  return left <= room + REST_BYTES ? left : room;
}
