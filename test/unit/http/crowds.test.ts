import { describe, expect, it } from 'vitest';
import { drawCrowd, type Group } from '../../bench/crowds/crowd.ts';
import { judge } from '../../bench/crowds/verdict.ts';

describe('The search for refusals', () => {
  it('draws the same crowd for a seed, and for each seed one that can be played', () => {
    const groups = Array.from({ length: 2_000 }, (_, seed) => drawCrowd(seed).groups[0] as Group);
    expect(drawCrowd(7).groups[0]).toEqual(groups[7]);
    expect(groups.filter(({ requests, atOnce, fileBytes }) => !(requests * atOnce * fileBytes > 0))).toEqual(
      [],
    );
    expect(Math.max(...groups.map(({ clients }) => clients))).toBe(6_000);
    expect(Math.min(...groups.map(({ clients }) => clients))).toBeLessThan(20);
  });

  it.each([
    ['503 HTTP_OVERLOADED', 9_000, 300, 'faults'],
    ['503 HTTP_OVERLOADED', 10_000, 300, 'waited'],
    ['429 HTTP_LIMITED', 10_000, 500, 'faults'],
    ['cut', 60_000, 300, 'faults'],
    ['cut', 0, 500, 'exhausted'],
    ['wrong', 60_000, 500, 'faults'],
  ])('counts "%s" after %i ms at %i of 512 MiB among the %s', (what, waitedMs, peakMiB, kind) => {
    const played = { failures: [{ what, waitedMs }], peakMiB, requests: 1, seconds: 1, enforced: [] };
    expect(judge({ ...drawCrowd(1), memoryMiB: 512 }, played)).toMatchObject({ [kind]: 1 });
  });
});
