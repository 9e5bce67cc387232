import { describe, expect, it } from 'vitest';
import { editsOf } from '../../bench/premiere/audience.ts';
import type { Sample } from '../../bench/premiere/browser.ts';
import { waitsOf } from '../../bench/premiere/causes.ts';
import { isPage, thumbnailOf } from '../../bench/premiere/site.ts';
import { COURSES } from '../../bench/race/courses.ts';
import { isStarved } from '../../bench/race/starvation.ts';

describe('The races', () => {
  it.each(Object.entries(COURSES).filter(([, { isLog }]) => !isLog))(
    'warm up and load exactly three PoPs with %s',
    async (_, course) => {
      const { requests } = await course.generate({ ...course, seed: 1, pops: 3 }, '');
      const parts = Map.groupBy(requests, ({ at }) => at < 60_000);
      for (const isWarmUp of [true, false])
        expect(new Set(parts.get(isWarmUp)?.map(({ pop }) => pop))).toEqual(new Set([0, 1, 2]));
    },
  );

  it('starve by busy processors or by late packets', () => {
    expect(isStarved({ busy: 0.75, lateMs: 5 })).toBe(false);
    expect(isStarved({ busy: 0.76, lateMs: 0 })).toBe(true);
    expect(isStarved({ busy: 0.1, lateMs: 6 })).toBe(true);
  });

  it("classify the premiere's misses by earlier requests, stock and purges", () => {
    const { at, path } = editsOf(1).find((edit) => isPage(edit.path))!;
    const miss: Sample = {
      at: 0,
      ms: 1,
      dnsMs: 0,
      client: 1,
      region: 0,
      pop: 0,
      path,
      status: 'nginx; MISS',
      outcome: 'right',
      reason: '',
    };
    const cases: [Partial<Sample>, string][] = [
      [{ status: 'nginx; BYPASS' }, 'uncacheable'],
      [{}, 'new to the cluster'],
      [{ pop: 1 }, 'new to the PoP'],
      [{ status: 'nginx; HIT' }, 'hit'],
      [{ path: thumbnailOf(5) }, 'missed again'],
      [{ at: at + 1 }, 'purged'],
    ];
    const samples = cases.map(([sample]) => ({ ...miss, ...sample }));
    expect(waitsOf({ samples, seed: 1, pops: [0, 1, 2] }).map((wait) => wait.class)).toEqual(
      cases.map(([, name]) => name),
    );
  });
});
