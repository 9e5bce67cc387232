import { parentPort } from 'node:worker_threads';
import * as Comlink from 'comlink';
import nodeEndpoint from 'comlink/dist/esm/node-adapter.mjs';
import { leftGarbage } from '../../../platform/garbage.ts';
import { ChunkHasher, type Hashed } from './chunk-hasher.ts';

/** The blobs that `HashThread` is hashing, by their numbers. */
export class HashWorker {
  readonly #blobs = new Map<number, ChunkHasher>();

  add(blob: number, bytes: Uint8Array): Hashed {
    const hasher = this.#blobs.get(blob) ?? new ChunkHasher();
    this.#blobs.set(blob, hasher);
    leftGarbage(bytes.length);
    return hasher.add([bytes]);
  }

  end(blob: number): void {
    this.#blobs.delete(blob);
  }
}

if (parentPort) Comlink.expose(new HashWorker(), nodeEndpoint(parentPort));
