import * as Comlink from 'comlink';
import type { Thread } from '../../../../protocol/core/ports/threads.ts';
import { totalLength } from '../../../../protocol/core/total-length.ts';
import { startThread } from '../../../platform/threads.ts';
import { ChunkHasher, type Hasher } from './chunk-hasher.ts';
import type { HashWorker } from './worker.ts';

// Without SHA instructions, hashing is a third of the main thread's work for a large miss. So a thread does it. That
// takes 10 MiB, and starts with the first large body. No client waits for the start: until then, the caller hashes.

const HEAP_MB = 64;

export class HashThread {
  #thread: Thread<HashWorker> | undefined;
  #isReady = false;
  #blobs = 0;

  hasher(): Hasher {
    this.#thread ??= this.#start();
    if (!this.#isReady) return new ChunkHasher();
    const [{ remote }, blob] = [this.#thread, ++this.#blobs];
    return {
      add(pieces) {
        // Such a buffer is never part of Node's pool, which must stay in this thread.
        const bytes = Buffer.allocUnsafeSlow(totalLength(pieces));
        let at = 0;
        for (const piece of pieces) {
          bytes.set(piece, at);
          at += piece.length;
        }
        return remote.add(blob, Comlink.transfer(bytes, [bytes.buffer]));
      },
      end: () => void remote.end(blob).catch(() => undefined),
    };
  }

  async close(): Promise<void> {
    await this.#thread?.terminate();
  }

  #start(): Thread<HashWorker> {
    const thread = startThread<HashWorker>(import.meta.url, './worker', { heapMb: HEAP_MB });
    thread.remote
      .end(0)
      .then(() => {
        this.#isReady = true;
        return thread.died;
      })
      .catch(() => {
        // A thread that cannot start is not tried again.
        if (this.#isReady) this.#thread = undefined;
        this.#isReady = false;
      });
    return thread;
  }
}
