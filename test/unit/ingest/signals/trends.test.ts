import { expect, it } from 'vitest';
import { BurstDetector, MINUTE_BURSTS } from '../../../../forecasting/signals/bursts.ts';
import { SignalTrends } from '../../../../forecasting/signals/trends.ts';
import { key16Of, type PopId, type ResourceKey } from '../../../../protocol/core/ids.ts';
import { sliceKey } from '../../../../protocol/core/slices.ts';
import type { SummaryResource } from '../../../../protocol/demand/summary.ts';

const MINUTE = 60_000;

it('Trends counts down while it learns, adds up the PoPs of a region, and ends a trend whose requests have stopped', () => {
  const trends = new SignalTrends(new BurstDetector(MINUTE_BURSTS), {
    expected: () => 5,
    usualPerMinute: () => 5,
  });
  const add = (minute: number, count: number, pop = 'one') => {
    const resource = { key16: 'k', regions: [{ region: 'eu', count }] } as unknown as SummaryResource;
    trends.add({
      pop: pop as PopId,
      from: (minute - 1) * MINUTE,
      to: minute * MINUTE,
      resources: [resource],
    });
  };
  add(1, 5);
  expect(trends.list(4 * MINUTE, 10).learningMs).toBe(12 * MINUTE);
  for (let minute = 2; minute <= 24; minute += 1) add(minute, minute > 20 ? 500 : 5);
  add(24, 300, 'other');
  expect(trends.list(24 * MINUTE, 10)).toMatchObject({ learningMs: 0, trends: [{ perMinute: 800 }] });
  expect(trends.list(30 * MINUTE, 10).trends).toEqual([]);
});

it('Trends lists a file without its slices', () => {
  const trends = new SignalTrends(new BurstDetector(MINUTE_BURSTS), {
    expected: () => 5,
    usualPerMinute: () => 5,
  });
  const file = { key: 'a/film' as ResourceKey, size: 1e7, validator: '"1"', coding: 'identity', variant: '' };
  const keys = [file.key, sliceKey({ file, index: 1 })].map((key) => key16Of(key, new Uint8Array(32)));
  for (let minute = 1; minute <= 24; minute += 1) {
    const regions = [{ region: 'eu', count: minute > 20 ? 500 : 5 }];
    const resources = keys.map((key16) => ({ key16, regions }) as unknown as SummaryResource);
    trends.add({ pop: 'one' as PopId, from: (minute - 1) * MINUTE, to: minute * MINUTE, resources });
  }
  expect(trends.list(24 * MINUTE, 10).trends).toMatchObject([{ key16: keys[0] }]);
});
