import { describe, expect, it } from 'vitest';
import type { VectorResource } from '../../../../protocol/consensus/decision/demand-vector.ts';
import { proposalBytesMax } from '../../../../protocol/consensus/decision/proposal.ts';
import { FIRST_KEY, keyAfter, nextRange } from '../../../../protocol/consensus/decision/rotation.ts';
import { key16, REGIONS, SITES } from '../../../property/consensus/decision/cluster.ts';

const resources = (count: number, from = 0): VectorResource[] =>
  Array.from({ length: count }, (_, n) => ({
    key16: key16(from + n),
    site: SITES[0]!,
    sizeClass: 100,
    regions: REGIONS.slice(0, 1 + (n % 3)).map((region) => ({ region, expected: 1000 })),
  })).sort((a, b) => (a.key16 < b.key16 ? -1 : 1));

describe('Rotation', () => {
  it.each([
    ['a small vector at every height', 30, 5, 5, 1],
    ['a medium vector in four heights', 1_000, 5, 5, 4],
    ['a large vector in 30 heights', 20_000, 5, 5, 30],
    ['a large vector faster with committees', 20_000, 300, 13, 6],
  ])('refreshes %s', (_, count, pops, committeeSize, heights) => {
    const vector = resources(count);
    const seen: string[] = [];
    let from = FIRST_KEY;
    let taken = 0;
    do {
      const range = nextRange(vector, from, pops, committeeSize);
      expect(range.heights).toBe(heights);
      const keys = vector.slice(range.first, range.end).map((one) => one.key16);
      // A PoP's share of the range takes at most half of its proposal.
      const bytes = keys.length * 48 * (committeeSize / pops);
      expect(bytes).toBeLessThan(1.1 * Math.max(4_096, Math.min(32_768, proposalBytesMax(pops) / 2)));
      seen.push(...keys);
      from = keyAfter(vector, range);
      taken += 1;
    } while (from !== FIRST_KEY);
    expect(seen).toEqual(vector.map((one) => one.key16));
    expect(Math.abs(taken - heights)).toBeLessThanOrEqual(1);
  });

  it('skips no resource while others are added and removed', () => {
    const lasting = new Set(resources(2_000).map((one) => one.key16));
    const seen = new Set<string>();
    let from = FIRST_KEY;
    let height = 0;
    do {
      const vector = [...resources(2_000), ...resources(500, 10_000 + 300 * height)].sort((a, b) =>
        a.key16 < b.key16 ? -1 : 1,
      );
      const range = nextRange(vector, from, 5, 5);
      for (const one of vector.slice(range.first, range.end)) seen.add(one.key16);
      from = keyAfter(vector, range);
      height += 1;
    } while (from !== FIRST_KEY);
    expect([...lasting].filter((key) => !seen.has(key))).toEqual([]);
  });

  it('handles an empty vector', () => {
    const range = nextRange([], FIRST_KEY, 1, 1);
    expect(range).toEqual({ first: 0, end: 0, heights: 1 });
    expect(keyAfter([], range)).toBe(FIRST_KEY);
  });
});
