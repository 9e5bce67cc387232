import { describe, expect, it } from 'vitest';
import { DiskSpace } from '../../../node/storage/disks/space.ts';
import { attempt } from '../../../protocol/core/attempt.ts';

/** A full disk of 100 bytes, of which `evictable` can be freed, one at a time. */
function fullDisk(evictable: number): DiskSpace {
  const space = new DiskSpace(100);
  let bytes = 100;
  space.join({
    bytes: () => bytes,
    free: async () => {
      if (bytes === 100 - evictable) return 0;
      bytes -= 1;
      return 1;
    },
  });
  return space;
}

describe('DiskSpace', () => {
  it('gives overlapping bodies without a length one quarter, whatever ends or is freed meanwhile', async () => {
    const space = fullDisk(100);
    const [first, second] = [space.beginUnsized(), space.beginUnsized()];
    first.add(20);
    first.end(true);
    await space.free(10);
    second.add(5);
    expect(() => second.add(1)).toThrow('does not fit');
    second.end(false);
    expect(() => space.beginUnsized().add(25)).not.toThrow();
  });

  it('lets such bodies fill free space, but not so far that the evictor starts', () => {
    const body = new DiskSpace(100).beginUnsized();
    body.add(90);
    expect(() => body.add(9)).toThrow('does not fit');
  });

  it('accepts a body with a length if it arrives alone, within one quarter, or into free space', () => {
    const accepted = (space: DiskSpace, sizes: number[]) =>
      sizes.filter((size) => attempt(() => space.beginSized(size).add(1) ?? true));
    expect(accepted(fullDisk(100), [60, 20, 5, 5, 5, 5, 5])).toEqual([60, 5, 5, 5, 5]);
    expect(accepted(new DiskSpace(100), [30, 31, 32, 33])).toEqual([30, 31, 32]);
    const space = fullDisk(100);
    space.beginSized(60).end(false);
    expect(accepted(space, [61])).toEqual([61]);
  });

  it('evicts for as long as it takes, and lets no later writer take what is freed for another', async () => {
    const space = fullDisk(100);
    const served: number[] = [];
    const reservations: Promise<unknown>[] = [];
    for (const bytes of [50, ...Array<number>(20).fill(1)])
      await reservations.push(space.reserve(bytes).then(() => served.push(bytes)));
    await Promise.all(reservations);
    expect([served[0], space.reserved, space.left]).toEqual([50, 70, 0]);
  });

  it('refuses only the writer for which no eviction makes room', async () => {
    const space = fullDisk(10);
    const results = await Promise.allSettled([space.reserve(11), space.reserve(10)]);
    expect(results).toMatchObject([{ reason: { code: 'STORE_FULL' } }, { status: 'fulfilled' }]);
  });

  it('evicts nothing for more than its budget', async () => {
    const space = fullDisk(100);
    await expect(space.reserve(101)).rejects.toMatchObject({ code: 'STORE_FULL' });
    expect(space.left).toBe(0);
  });
});
