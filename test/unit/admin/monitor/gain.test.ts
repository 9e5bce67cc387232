import { describe, expect, it } from 'vitest';
import { gainFigures, gainSummary } from '../../../../node/admin/rpc/results/gain.ts';
import { DAY_MS, DAYS_MAX, GainLedger } from '../../../../protocol/admin/monitoring/gain-ledger.ts';

const DAY = 20_000;

describe('The account of replication', () => {
  it('sums by site and by day, and replaces the oldest day', () => {
    const ledger = new GainLedger();
    ledger.add('a', (DAY - DAYS_MAX) * DAY_MS, { uses: 100 });
    ledger.add('a', (DAY - 1) * DAY_MS, { uses: 1 });
    ledger.add('a', DAY * DAY_MS, { uses: 2 });
    ledger.add('b', DAY * DAY_MS, { uses: 4, demand: -5 });
    expect(ledger.report({ site: null, lastDay: DAY, days: 3 })).toEqual({
      sites: [
        ['a', { uses: 3 }],
        ['b', { uses: 4 }],
      ],
      days: [{}, { uses: 1 }, { uses: 6 }],
    });
    expect(ledger.report({ site: 'b', lastDay: DAY, days: 1 }).days).toEqual([{ uses: 4 }]);
    expect(
      ledger
        .takeChanged()
        .map(([, { day }]) => day)
        .sort(),
    ).toEqual([DAY - 1, DAY]);
  });

  it('adds a saved day to the requests that came while it was loading', () => {
    const ledger = new GainLedger();
    ledger.add('a', DAY * DAY_MS, { uses: 1 });
    ledger.restore({ day: DAY, sites: [['a', { uses: 2 }]] });
    expect(ledger.report({ site: null, lastDay: DAY, days: 1 }).days).toEqual([{ uses: 3 }]);
  });

  it('does not round a gain up to 100 %', () => {
    expect(gainSummary(gainFigures({ waitMs: 4, uses: 1, forecast: 996 }))).toContain('about 99 % less');
  });

  it('names the causes of a gain, and only the unused bytes as its cost', () => {
    const bytes = {
      originBytes: 103,
      replicatedOriginBytes: 10,
      replacedOriginBytes: 7,
      replicatedPeerBytes: 12,
    };
    const tally = { waitMs: 69, uses: 3, demand: 15, burst: 4, parts: 8, forecast: 4, ...bytes };
    expect(gainSummary(gainFigures(tally))).toBe(
      'Clients waited about 31 % less than without replication: 19 points through demand at other PoPs, ' +
        '8 through prefetching, and 4 through forecasts. ' +
        'For that, origins sent 3 B more (3.0 %), and PoPs sent each other 12 B more.',
    );
  });
});
