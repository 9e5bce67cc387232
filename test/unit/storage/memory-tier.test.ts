import { describe, expect, it } from 'vitest';
import { MemoryTier } from '../../../node/storage/blobs/memory-tier.ts';
import type { BlobHash } from '../../../protocol/core/ids.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';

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

it('A full memory tier takes a blob from disk only in place of a less valuable one', () => {
  const blob = (utility: number) => String(utility) as BlobHash;
  const bytes = Buffer.alloc(1_000);
  const tier = new MemoryTier(13_000, seededRandom(1), Number);
  for (let utility = 10; utility < 20; utility += 1) tier.offer(blob(utility), bytes);
  tier.offer(blob(1), bytes);
  tier.offer(blob(99), bytes);
  // The utility of a new blob is not known yet.
  tier.add(blob(0), bytes);
  expect([tier.get(blob(1)), tier.get(blob(0))]).toEqual([undefined, bytes]);
  expect(tier.get(blob(99))).toBe(bytes);
});
