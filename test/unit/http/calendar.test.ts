import { describe, expect, it } from 'vitest';
import { Calendar } from '../../../node/http/prefetch/calendar.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';

describe('Calendar', () => {
  it('spreads 4,000 tasks of ten seconds over the five minutes before them', () => {
    const [calendar, random] = [new Calendar(), seededRandom(1)];
    const times = Array.from({ length: 4_000 }, (_, task) =>
      calendar.book(300_000 + 2.5 * task, 300_000 * random.float()),
    );
    const seconds = Map.groupBy(times, (at) => Math.floor(at / 1_000));
    expect(Math.max(...[...seconds.values()].map(({ length }) => length))).toBeLessThanOrEqual(40);
  });

  it.each([2, 20, 500])('moves hardly any of %i tasks per second that arrive steadily', (perSecond) => {
    const [calendar, random] = [new Calendar(), seededRandom(2)];
    let [moved, wanted] = [0, 0];
    for (let task = 0; task < 300 * perSecond; task += 1) {
      wanted -= (1_000 / perSecond) * Math.log(1 - random.float());
      const isSteady = wanted > 100_000;
      if (calendar.book(wanted, wanted - 30_000 * random.float()) !== wanted && isSteady) moved += 1;
    }
    expect(moved / (200 * perSecond)).toBeLessThan(0.02);
  });

  it('forgets released tasks', () => {
    const calendar = new Calendar();
    for (let task = 0; task < 100; task += 1) {
      expect(calendar.book(9_000, 0)).toBe(9_000);
      calendar.release(9_000);
    }
  });
});
