import * as Comlink from 'comlink';
import { CHUNK_BYTES } from '../../../../protocol/core/ports/blobs.ts';
import type { Thread } from '../../../../protocol/core/ports/threads.ts';
import { totalLength } from '../../../../protocol/core/total-length.ts';
import { adopt, movable, pooledCopy, recycle } from '../../../platform/piece-pool.ts';
import { startThread } from '../../../platform/threads.ts';
import { ChunkHasher, type Hashed, type Hasher } from './chunk-hasher.ts';
import type { HashWorker } from './worker.ts';

// Without SHA instructions, hashing is half of the work for a large miss, and a core hashes 230 MiB/s. So threads do it.
// Each takes 10 MiB. The first starts with the first large body, and a further one when all have a backlog.
//
// - No client waits for a start: until then, the caller hashes.
// - A thread gets only bytes that are written, or a copy. If it dies, the blob is not stored, but its clients still get all of it.

const HEAP_MB = 64;
/** Bytes that wait for a thread when it counts as overloaded. */
const BACKLOG_BYTES = 8 * CHUNK_BYTES;

interface Member {
  readonly thread: Thread<HashWorker>;
  isReady: boolean;
  waitingBytes: number;
}

export class HashThreads {
  readonly #max: number;
  readonly #start: () => Thread<HashWorker>;
  readonly #members = new Set<Member>();
  #runs = 0;

  constructor(max: number, start = startHashThread) {
    this.#max = max;
    this.#start = start;
  }

  /** Returns a hasher that may change its thread after each complete chunk. */
  hasher(): Hasher {
    let run: Hasher | undefined;
    let length = 0;
    const runFor = (pieces: readonly Uint8Array[]): Hasher => {
      const current = run ?? this.#run();
      length += totalLength(pieces);
      run = length % CHUNK_BYTES > 0 ? current : undefined;
      return current;
    };
    return {
      add: (pieces) => runFor(pieces).add(pieces),
      take: (pieces) => runFor(pieces).take(pieces),
      end: () => run?.end?.(),
    };
  }

  async close(): Promise<void> {
    await Promise.all([...this.#members].map(({ thread }) => thread.terminate()));
  }

  /** Returns the hasher for the bytes from the start of a chunk on. */
  #run(): Hasher {
    const members = [...this.#members];
    if (members.length < this.#max && members.every((one) => one.waitingBytes >= BACKLOG_BYTES)) this.#add();
    const [member] = members.filter((one) => one.isReady).sort((a, b) => a.waitingBytes - b.waitingBytes);
    if (!member) return new ChunkHasher();
    const [{ remote }, id] = [member.thread, ++this.#runs];
    const hash = async (pieces: Buffer<ArrayBuffer>[]): Promise<Hashed> => {
      const length = totalLength(pieces);
      member.waitingBytes += length;
      const hashed = await remote.add(
        id,
        Comlink.transfer(
          pieces,
          pieces.map(({ buffer }) => buffer),
        ),
      );
      member.waitingBytes -= length;
      for (const buffer of hashed.buffers) recycle(adopt(buffer, buffer.byteLength));
      return hashed;
    };
    return {
      add: (pieces) => hash([pooledCopy(pieces)]),
      take: (pieces) => hash(pieces.map(movable)),
      end: () => void remote.end(id).catch(() => undefined),
    };
  }

  #add(): void {
    const member = { thread: this.#start(), isReady: false, waitingBytes: 0 };
    this.#members.add(member);
    member.thread.remote
      .end(0)
      .then(() => {
        member.isReady = true;
        return member.thread.died;
      })
      .catch(() => {
        // A thread that cannot start keeps its place, so that it is not tried again.
        if (member.isReady) this.#members.delete(member);
      });
  }
}

export const startHashThread = (): Thread<HashWorker> =>
  startThread<HashWorker>(import.meta.url, './worker', { heapMb: HEAP_MB });
