import type { Writable } from 'node:stream';
import { TLSSocket } from 'node:tls';

/** Maximum total size of the unused buffers of a thread, bytes. */
const SPARE_BYTES_MAX = 4 * 1024 * 1024;
const SIZE_MIN = 1024;
/** Maximum size of a body that is copied into one buffer with its head to save a write, bytes. */
const JOINED_MAX = 64 * 1024;

/** Number of bytes of a file that one write copies: four TLS records. */
export const COPIED_BYTES = 64 * 1024;
/** The rest of a file that gets no write of its own, bytes. */
export const REST_BYTES = 2 * 1024;
/** Maximum size of a write to a TLS connection, bytes: such a copy or a small body, with its head. */
export const TLS_WRITE_BYTES_MAX = COPIED_BYTES + 4 * 1024;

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
      // Otherwise, sizes that are no longer needed could occupy all the space.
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
const SHARED = Buffer.allocUnsafeSlow(TLS_WRITE_BYTES_MAX);

/** Whether a socket is done with the bytes of a write when the call returns. */
const encryptsAtOnce = (
  socket: Writable & { readonly _writableState?: { readonly writing: boolean } },
): boolean =>
  socket._writableState?.writing === false && socket.writableCorked === 0 && socket instanceof TLSSocket;

/** Writes what `fill` puts into a buffer of at least `size` bytes. `fill` returns its length, and must not write itself. */
export function writeFilled(
  socket: Writable,
  size: number,
  fill: (buffer: Buffer) => number,
  written: (error?: Error | null) => void,
): void {
  if (size <= SHARED.length && encryptsAtOnce(socket)) {
    socket.write(SHARED.subarray(0, fill(SHARED)), written);
    return;
  }
  const buffer = BUFFERS.take(size);
  socket.write(buffer.subarray(0, fill(buffer)), (error) => {
    if (!error) BUFFERS.release(buffer);
    written(error);
  });
}

/** Writes an HTTP/1.1 head and its body, in one piece unless the body is large. Returns the result of `write`. */
export function writeJoined(socket: Writable, head: string, body: Uint8Array | undefined): boolean {
  if (body && body.length > JOINED_MAX) {
    writeJoined(socket, head, undefined);
    return socket.write(body);
  }
  const size = head.length + (body?.length ?? 0);
  const buffer = BUFFERS.take(size);
  buffer.write(head, 'latin1');
  if (body) buffer.set(body, head.length);
  return socket.write(buffer.subarray(0, size), (error) => error || BUFFERS.release(buffer));
}
