import { describe, expect, it } from 'vitest';
import { emptyTally, TALLIED, tallyOf } from '../../../../protocol/admin/monitoring/response-counts.ts';
import { Shortages } from '../../../../protocol/admin/monitoring/shortages.ts';
import { SiteHistory } from '../../../../protocol/admin/monitoring/site-history.ts';
import type { Waited } from '../../../../protocol/admin/monitoring/waited.ts';

const MINUTE = 60_000;

describe('Shortages', () => {
  function shortAfter(requests: readonly [waited: Waited, times: number][], afterMs = 1_000): string[] {
    const shortages = new Shortages();
    for (const [waited, times] of requests) shortages.add(waited, times, 0);
    return [...shortages.problems(afterMs)].map(({ subject }) => subject);
  }

  it.each(['processor', 'memory', 'disk'])(
    'names %s for up to a minute after it has held requests up',
    (name) => {
      const requests: [Waited, number][] = [[{ [name]: 1_000, origin: 50 }, 10]];
      expect([shortAfter(requests, MINUTE - 1), shortAfter(requests, MINUTE)]).toEqual([[name], []]);
    },
  );

  it.each<[string, [Waited, number][]]>([
    ['a slow origin', [[{ origin: 9_000, processor: 500 }, 100]]],
    ['a crawler at its quota', [[{ quota: 20_000 }, 900]]],
    ['long downloads', [[{ client: 600_000, disk: 9_000 }, 100]]],
    ['short waits', [[{ processor: 40 }, 10_000]]],
    ['one slow request', [[{ disk: 2_000 }, 1]]],
    [
      'one pause of a busy PoP',
      [
        [{ processor: 400 }, 20],
        [{ origin: 30 }, 6_000],
      ],
    ],
  ])('does not blame the PoP for %s', (_, requests) => expect(shortAfter(requests)).toEqual([]));
});

it('a tally has its values in the order of TALLIED', () => {
  expect(tallyOf((_, index) => index)).toEqual(
    Object.fromEntries(TALLIED.map((name, index) => [name, index])),
  );
});

it('the last hour of a site has sums, and neither older waits nor those of other sites', () => {
  const history = new SiteHistory();
  const add = (minute: number, site: string, origin: number) =>
    history.add(
      minute * MINUTE,
      minute * MINUTE + 5_000,
      new Map([[site, { ...emptyTally(), requests: 1, origin }]]),
    );
  add(1_000, 'www', 1);
  add(1_030, 'www', 20);
  add(1_070, 'www', 300);
  add(1_071, 'shop', 4_000);
  expect(history.lastHour('www', 1_072 * MINUTE)).toMatchObject({ requests: 2, origin: 320 });
  expect(history.lastHour(undefined, 1_072 * MINUTE)).toMatchObject({ requests: 3, origin: 4_320 });
});
