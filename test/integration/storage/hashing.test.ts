import { randomBytes } from 'node:crypto';
import { expect, it, onTestFinished } from 'vitest';
import { HashThreads, startHashThread } from '../../../node/storage/blobs/hashing/thread.ts';
import { CHUNK_BYTES, chunkHashOf } from '../../../protocol/core/ports/blobs.ts';

async function begin(max: number) {
  const started: ReturnType<typeof startHashThread>[] = [];
  const threads = new HashThreads(max, () => started[started.push(startHashThread()) - 1]!);
  onTestFinished(() => threads.close());
  const isInThread = async () => {
    const hashing = threads.hasher().add([Buffer.alloc(CHUNK_BYTES)]);
    await hashing;
    return hashing instanceof Promise;
  };
  expect(await isInThread()).toBe(false);
  await expect.poll(isInThread).toBe(true);
  return { threads, started, isInThread };
}

it('hashes several blobs in a thread, across the ends of pieces and chunks, and leaves the pieces intact', async () => {
  const { threads } = await begin(1);
  const hashBlob = async () => {
    const [hasher, body] = [threads.hasher(), randomBytes(3 * CHUNK_BYTES + 100)];
    const hashOf = (start: number, end?: number) => chunkHashOf(body.subarray(start, end));
    expect(await hasher.add([body.subarray(0, 5), body.subarray(5, 9)])).toMatchObject({
      chunks: [],
      rest: hashOf(0, 9),
    });
    expect((await hasher.add([body.subarray(9, CHUNK_BYTES)])).chunks).toEqual([hashOf(0, CHUNK_BYTES)]);
    expect(await hasher.add([body.subarray(CHUNK_BYTES)])).toMatchObject({
      chunks: [hashOf(CHUNK_BYTES, 2 * CHUNK_BYTES), hashOf(2 * CHUNK_BYTES, 3 * CHUNK_BYTES)],
      rest: hashOf(3 * CHUNK_BYTES),
    });
  };
  await Promise.all([hashBlob(), hashBlob()]);
});

it('starts further threads for a backlog, up to its limit', async () => {
  const { threads, started } = await begin(2);
  const chunk = randomBytes(CHUNK_BYTES);
  expect(started).toHaveLength(1);
  const all = await Promise.all(Array.from({ length: 30 }, () => threads.hasher().add([chunk])));
  expect(new Set(all.flatMap(({ chunks }) => chunks))).toEqual(new Set([chunkHashOf(chunk)]));
  expect(started).toHaveLength(2);
});

it('fails a chunk whose thread has died, and hashes later ones in a new thread', async () => {
  const { threads, started, isInThread } = await begin(1);
  const hasher = threads.hasher();
  await hasher.add([Buffer.alloc(5)]);
  await started[0]!.terminate();
  await expect(hasher.add([Buffer.alloc(5)])).rejects.toMatchObject({ code: 'WORKER_FAILED' });
  await expect.poll(isInThread).toBe(true);
  expect(started).toHaveLength(2);
});
