import { randomBytes } from 'node:crypto';
import { expect, it, onTestFinished } from 'vitest';
import { ChunkHasher } from '../../../node/storage/blobs/hashing/chunk-hasher.ts';
import { HashThread } from '../../../node/storage/blobs/hashing/thread.ts';
import { CHUNK_BYTES, chunkHashOf } from '../../../protocol/core/ports/blobs.ts';

it('hashes several blobs in a thread, across the ends of pieces and chunks, and leaves the pieces intact', async () => {
  const thread = new HashThread();
  onTestFinished(() => thread.close());
  expect(thread.hasher()).toBeInstanceOf(ChunkHasher);
  await expect.poll(() => thread.hasher()).not.toBeInstanceOf(ChunkHasher);
  const hashBlob = async () => {
    const [hasher, body] = [thread.hasher(), randomBytes(2 * CHUNK_BYTES + 100)];
    const hashOf = (start: number, end?: number) => chunkHashOf(body.subarray(start, end));
    expect(await hasher.add([body.subarray(0, 5), body.subarray(5, 9)])).toEqual({
      chunks: [],
      rest: hashOf(0, 9),
    });
    expect(await hasher.add([body.subarray(9)])).toEqual({
      chunks: [hashOf(0, CHUNK_BYTES), hashOf(CHUNK_BYTES, 2 * CHUNK_BYTES)],
      rest: hashOf(2 * CHUNK_BYTES),
    });
  };
  await Promise.all([hashBlob(), hashBlob()]);
});
