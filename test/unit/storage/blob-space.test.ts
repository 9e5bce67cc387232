import { describe, expect, it } from 'vitest';
import { BlobSpace } from '../../../node/storage/blobs/space.ts';

describe('BlobSpace', () => {
  it('evicts again if another writer takes the freed space', async () => {
    const space: BlobSpace = new BlobSpace(100, async (bytes) => space.release(bytes));
    space.add(100);
    await Promise.all([space.reserve(10), space.reserve(10)]);
    expect(space.used).toBe(100);
  });
});
