import type { Socket } from 'node:net';
import { sendAhead } from '../../platform/page-cache.ts';
import type { Transit } from '../messages/transit.ts';
import { COPIED_BYTES, REST_BYTES, writeFilled, writeJoined } from '../messages/write-buffers.ts';

/** Node cannot be asked when a socket has room again. It waits for that with an ordinary write of this many bytes. */
const PROBE_BYTES = 256;
const NO_BYTES = Buffer.alloc(0);

interface SocketInternals extends Socket {
  readonly _handle?: { readonly fd?: number } | null;
  /** Restarts the idle timeout. */
  _unrefTimer?(): void;
}

/** Writes an HTTP/1.1 head, which may be empty, and an extent. A plain socket gets it from the kernel, without a copy. */
export function pump(socket: SocketInternals, head: string, transit: Transit): void {
  const isPlain = !('encrypted' in socket);
  let unsent = head;

  function step(error?: Error | null): void {
    if (transit.isEnded) return;
    try {
      if (error || !socket.writable) transit.end();
      else if (socket.writableLength > 0 || socket.writableCorked > 0) socket.write(NO_BYTES, step);
      else write(isPlain ? (socket._handle?.fd ?? -1) : -1);
    } catch (failure) {
      transit.end(failure);
    }
  }

  function write(fd: number): void {
    let length = transit.ready(fd < 0 ? nextCopy(unsent.length, transit.left) : transit.left, step);
    if (length === 0) return;
    if (fd >= 0 && transit.isInFile) {
      if (unsent) unsent = unsent.slice(sendAhead(fd, Buffer.from(unsent, 'latin1'), unsent.length));
      if (!unsent) length -= transit.sendTo(fd, length);
      socket._unrefTimer?.();
      length = Math.min(length, PROBE_BYTES);
    } else length = Math.min(length, nextCopy(unsent.length, transit.left));
    if (length > 0) copy(length);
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

  if (head.length > COPIED_BYTES / 2) {
    writeJoined(socket, head, undefined);
    unsent = '';
  }
  step();
}

/** Returns the length of the next copy. Writes fill whole TLS records, but a short rest does not get its own. */
function nextCopy(headBytes: number, left: number): number {
  const room = COPIED_BYTES - headBytes;
  return left <= room + REST_BYTES ? left : room;
}
