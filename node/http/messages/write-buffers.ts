import type { Writable } from 'node:stream';

/** Maximum total size of the unused buffers of a thread, bytes. */
const SPARE_BYTES_MAX = 4 * 1024 * 1024;
const SIZE_MIN = 1024;
/** Maximum size of a body that is copied into one buffer with its head to save a write, bytes. */
const JOINED_MAX = 64 * 1024;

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

export const BUFFERS = new WriteBuffers();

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
