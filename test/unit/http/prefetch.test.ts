import { describe, expect, it } from 'vitest';
import type { Resolved } from '../../../node/http/admission/request.ts';
import { LivePlaylists } from '../../../node/http/prefetch/live.ts';
import { Playback } from '../../../node/http/prefetch/playback.ts';
import type { ResourceKey, SiteId } from '../../../protocol/core/ids.ts';
import { ClusterDemand } from '../../../protocol/placement/cluster-demand.ts';
import { Utility } from '../../../protocol/placement/utility.ts';
import { PartBudgets } from '../../../protocol/replication/part-budgets.ts';
import { StepClock } from '../../support/step-clock.ts';

const key = (text: string) => text as ResourceKey;
/** A playlist with one letter per segment. */
const playlist = (updateMs: number | undefined, ...tracks: string[]) => ({
  parts: [],
  updateMs,
  tracks: tracks.map((letters, i) => ({ segments: [...letters].map(key), isDefault: i === 0 })),
});

describe('Playback', () => {
  it('stays three segments ahead of a player, up to the end', () => {
    const playback = new Playback();
    expect(playback.list(playlist(undefined, 'abcde', 'ABCDE'), false)).toEqual([...'abc']);
    expect(playback.play(key('A'))?.next).toEqual([...'BCD']);
    expect(playback.play(key('D'))?.next).toEqual(['E']);
  });

  it('follows only the live tracks that clients watch', () => {
    const playback = new Playback();
    expect(playback.list(playlist(2000, 'abcd', 'ABCD'), false)).toEqual([...'bcd']);
    playback.play(key('D'));
    expect(playback.list(playlist(2000, 'bcde', 'BCDE'), false)).toEqual([...'CDE']);
  });
});

describe('LivePlaylists', () => {
  it.each([
    [false, 12],
    [true, 0],
  ])('stops checking when clients leave (query: %s)', async (hasQuery, expected) => {
    const clock = new StepClock();
    let checks = 0;
    const live = new LivePlaylists(clock, async () => {
      checks += 1;
      return 500;
    });
    live.watch({ key16: 'k', site: { id: 's' }, hasQuery } as Resolved, 2000);
    for (let step = 0; step < 100; step += 1) await clock.advance(500);
    expect(checks).toBe(expected);
  });
});

describe('PartBudgets', () => {
  const crawled = { site: 'crawled' as SiteId, kind: 'parts' } as const;
  const granted = (budgets: PartBudgets, now: number) =>
    Array.from({ length: 1000 }).filter(() => budgets.take(crawled, now)).length;

  it('limits the parts of a crawled site, but neither its streams nor other sites', () => {
    const budgets = new PartBudgets();
    expect([granted(budgets, 0), granted(budgets, 1000)]).toEqual([200, 50]);
    expect(budgets.take({ ...crawled, kind: 'segments' }, 1000)).toBe(true);
    expect(budgets.take({ ...crawled, site: 'other' as SiteId }, 1000)).toBe(true);
  });

  it('pauses after large files', () => {
    const budgets = new PartBudgets();
    budgets.charge(crawled, 100 * 2 ** 20, 0);
    expect([granted(budgets, 4000), granted(budgets, 5000)]).toEqual([0, 50]);
  });
});

describe('Trust in parts', () => {
  it('stops the prefetches of a crawled site, until clients request its parts again', () => {
    const surroundings = {
      isStored: () => false,
      sizeOf: () => 0,
      nearestPeer: () => undefined,
      randomStored: () => undefined,
      originOf: () => ({ kind: 'origin' as const, firstByteMs: 100, roundTripMs: 0, byteMs: 0 }),
      storage: 1e9,
    };
    const utility = new Utility({ pop: 1, capacity: 1001, cluster: new ClusterDemand(1001), surroundings });
    for (let resource = 0; resource < 1000; resource += 1) {
      const order = utility.part(resource, 'parts', 7);
      if (order) utility.copied(order, 0);
    }
    expect(utility.copies.outcomeOf('parts').copies).toBeLessThan(300);
    expect(utility.part(1000, 'parts', 7)).toBeUndefined();
    expect(utility.part(1000, 'parts', 8)).toBeDefined();
    expect(utility.part(1000, 'segments', 7)).toBeDefined();
    utility.count(999, 1);
    expect(utility.part(1000, 'parts', 7)).toBeDefined();
  });
});
