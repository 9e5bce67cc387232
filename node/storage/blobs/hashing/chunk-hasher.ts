import { createHash } from 'node:crypto';
import type { BlobHash } from '../../../../protocol/core/ids.ts';
import { CHUNK_BYTES } from '../../../../protocol/core/ports/blobs.ts';
import { recycle } from '../../../platform/piece-pool.ts';

export interface Hashed {
  /** The hashes of the chunks that the last bytes have completed. */
  readonly chunks: readonly BlobHash[];
  /** The hash of the bytes after the last complete chunk. */
  readonly rest: BlobHash;
}

/** Hashes one blob while it arrives. */
export interface Hasher {
  /** Takes the next bytes, and needs them no longer when it returns. Throws `WORKER_FAILED`. */
  add(pieces: readonly Uint8Array[]): Hashed | Promise<Hashed>;
  /** Like `add`, for pieces that the caller would `recycle`, and no longer looks at. */
  take(pieces: readonly Uint8Array[]): Hashed | Promise<Hashed>;
  end?(): void;
}

export class ChunkHasher implements Hasher {
  #hash = createHash('sha256');
  #length = 0;

  get isWithinChunk(): boolean {
    return this.#length > 0;
  }

  take(pieces: readonly Uint8Array[]): Hashed {
    const hashed = this.add(pieces);
    for (const piece of pieces) recycle(piece);
    return hashed;
  }

  add(pieces: readonly Uint8Array[]): Hashed {
    const chunks: BlobHash[] = [];
    for (const piece of pieces)
      for (let at = 0; at < piece.length;) {
        const part = piece.subarray(at, at + CHUNK_BYTES - this.#length);
        this.#hash.update(part);
        at += part.length;
        this.#length = (this.#length + part.length) % CHUNK_BYTES;
        if (this.#length > 0) continue;
        chunks.push(this.#hash.digest('hex') as BlobHash);
        this.#hash = createHash('sha256');
      }
    return { chunks, rest: this.#hash.copy().digest('hex') as BlobHash };
  }
}
