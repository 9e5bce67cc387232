import type { Writable } from 'node:stream';
import { TLSSocket } from 'node:tls';
import { encryptsDuringWrite } from './eager-tls.ts';
import { EXTRA_BYTES, WRITE_BYTES, writeBytesOf } from './write-lengths.ts';

/** Maximum total size of the unused buffers of a thread, bytes. */
const SPARE_BYTES_MAX = 4 * 1024 * 1024;
const SIZE_MIN = 1024;

/** Recycles the buffers of finished writes. A new buffer for each write would keep the garbage collector busy. */
class WriteBuffers {
  /** By their size, which is a power of two. */
  readonly #spare = new Map<number, Buffer[]>();
  #spareBytes = 0;

  /** Returns a buffer of at least `size` bytes. It contains old data. */
  take(size: number): Buffer {
    const rounded = Math.max(SIZE_MIN, 1 << (32 - Math.clz32(size - 1)));
    const spare = this.#spare.get(rounded)?.pop();
    if (spare) this.#spareBytes -= rounded;
    return spare ?? Buffer.allocUnsafeSlow(rounded);
  }

  release(buffer: Buffer): void {
    if (this.#spareBytes + buffer.length > SPARE_BYTES_MAX) {
      // Drop all spare buffers, or sizes that are no longer needed could occupy all the space.
      this.#spare.clear();
      this.#spareBytes = 0;
    }
    const spare = this.#spare.get(buffer.length);
    if (spare) spare.push(buffer);
    else this.#spare.set(buffer.length, [buffer]);
    this.#spareBytes += buffer.length;
  }
}

const BUFFERS = new WriteBuffers();
/** TLS encrypts during `write`, so its connections can share one buffer, which stays in the processor's cache. */
const SHARED = Buffer.allocUnsafeSlow(WRITE_BYTES.long + EXTRA_BYTES);

let isProven: boolean | undefined;

/** If Node ever encrypted later, clients would get each other's bytes. So each thread tests it before it relies on it. */
function mayShare(): boolean {
  if (isProven === undefined) {
    isProven = false;
    void encryptsDuringWrite([SIZE_MIN, SHARED.length]).then((holds) => {
      isProven = holds;
    });
  }
  return isProven;
}

/** Whether a socket is done with the bytes of a write when the call returns. */
const encryptsAtOnce = (
  socket: Writable & { readonly _writableState?: { readonly writing: boolean } },
): boolean =>
  socket._writableState?.writing === false &&
  socket.writableCorked === 0 &&
  socket instanceof TLSSocket &&
  mayShare();

/** Whether a TLS connection takes this many bytes in one write. `keepWritesShort` splits longer ones. */
export const fitsOneWrite = (socket: Writable, size: number): boolean =>
  size <= WRITE_BYTES.short + EXTRA_BYTES || size <= writeBytesOf(socket) + EXTRA_BYTES;

/**
 * Writes what `fill` puts into a buffer of at least `size` bytes. `fill` returns its length, and must not write itself.
 * Returns the result of `write`.
 */
export function writeFilled(
  socket: Writable,
  size: number,
  fill: (buffer: Buffer) => number,
  written?: (error?: Error | null) => void,
): boolean {
  if (encryptsAtOnce(socket) && fitsOneWrite(socket, size))
    return socket.write(SHARED.subarray(0, fill(SHARED)), written);
  const buffer = BUFFERS.take(size);
  return socket.write(buffer.subarray(0, fill(buffer)), (error) => {
    if (!error) BUFFERS.release(buffer);
    written?.(error);
  });
}

/** Writes an HTTP/1.1 head and its body, in one piece unless the body is large. Returns the result of `write`. */
export function writeJoined(socket: Writable, head: string, body: Uint8Array | undefined): boolean {
  const size = head.length + (body?.length ?? 0);
  if (body && body.length > WRITE_BYTES.short && !(encryptsAtOnce(socket) && fitsOneWrite(socket, size))) {
    socket.cork();
    writeJoined(socket, head, undefined);
    const hasRoom = socket.write(body);
    socket.uncork();
    return hasRoom;
  }
  return writeFilled(socket, size, (buffer) => {
    buffer.write(head, 'latin1');
    if (body) buffer.set(body, head.length);
    return size;
  });
}
