import { CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';

/** Maximum number of idle buffers. */
const KEPT_MAX = 32;

/**
 * A pool of chunk-sized buffers. Allocating new ones would trigger a full garbage collection every few dozen megabytes,
 * because they count as external memory.
 */
export class ChunkBuffers {
  readonly #free: Buffer[] = [];

  take(): Buffer {
    return this.#free.pop() ?? Buffer.allocUnsafeSlow(CHUNK_BYTES);
  }

  /** Returns a buffer to the pool. It must no longer be read or written. */
  release(buffer: Buffer): void {
    if (this.#free.length < KEPT_MAX) this.#free.push(buffer);
  }
}
