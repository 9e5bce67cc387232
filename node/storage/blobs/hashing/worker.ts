import * as Comlink from 'comlink';
import { exposeThread } from '../../../platform/threads.ts';
import { ChunkHasher, type Hashed } from './chunk-hasher.ts';

/** The unfinished chunks of `HashThreads`, by their numbers. */
export class HashWorker {
  readonly #runs = new Map<number, ChunkHasher>();

  /** Hashes pieces, and gives their buffers back. */
  add(run: number, pieces: readonly Uint8Array<ArrayBuffer>[]): Hashed & { readonly buffers: ArrayBuffer[] } {
    const hasher = this.#runs.get(run) ?? new ChunkHasher();
    const hashed = hasher.add(pieces);
    const buffers = pieces.map(({ buffer }) => buffer);
    if (hasher.isWithinChunk) this.#runs.set(run, hasher);
    else this.#runs.delete(run);
    return Comlink.transfer({ ...hashed, buffers }, buffers);
  }

  end(run: number): void {
    this.#runs.delete(run);
  }
}

exposeThread(() => new HashWorker());
