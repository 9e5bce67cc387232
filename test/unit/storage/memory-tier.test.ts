import { describe, expect, it } from 'vitest';
import { MemoryTier } from '../../../node/storage/blobs/memory-tier.ts';
import type { BlobHash } from '../../../protocol/ids.ts';
import { seededRandom } from '../../../protocol/ports/random.ts';

describe('MemoryTier', () => {
  it('keeps a valuable blob while many worthless ones pass through', () => {
    const valuable = 'valuable' as BlobHash;
    const tier = new MemoryTier(100_000, seededRandom(1), (hash) => (hash === valuable ? 1 : 0));
    tier.add(valuable, Buffer.alloc(5_000));
    for (let n = 0; n < 500; n += 1) tier.add(`${n}` as BlobHash, Buffer.alloc(5_000));
    expect(tier.get(valuable)).toBeDefined();
    expect(tier.get('499' as BlobHash)).toBeDefined();
    expect(tier.usedBytes).toBeLessThanOrEqual(100_000);
  });
});
