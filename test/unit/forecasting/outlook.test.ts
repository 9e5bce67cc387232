import { describe, expect, it } from 'vitest';
import { Outlook, pairOf, SERIES_MAX } from '../../../forecasting/planner/outlook.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';

const HOUR = 3_600_000;
const START = Date.UTC(2026, 0, 5);
const keyOf = (id: number) => id.toString(16).padStart(32, '0') as Key16;
const range = (from: number, length: number) => Array.from({ length }, (_, at) => from + at);

function request(outlook: Outlook, ids: number[], count: number, to: number): void {
  const resources = ids.map((id) => ({
    key16: keyOf(id),
    site: 'www' as SiteId,
    size: 1_000,
    kind: 0,
    group: 0,
    clients: [1, 0] as const,
    regions: [{ region: 'eu' as RegionId, count, bytes: 1_000 * count }],
  }));
  outlook.history.count({ pop: 'a' as PopId, from: to - 30_000, to, resources });
}

describe('a history with more series than an epoch forecasts', () => {
  const now = START + 48 * HOUR;
  const [veteran, popular, rising] = [0, SERIES_MAX + 1, SERIES_MAX + 2];

  function forecastKeys(wanted?: (key16: Key16) => boolean): Key16[] {
    const outlook = new Outlook();
    request(outlook, [veteran, popular], 100, now - 23 * HOUR);
    request(outlook, range(0, SERIES_MAX + 1), 30, now - HOUR);
    request(outlook, [rising], 5, now - 60_000);
    return outlook.series(now, wanted).map((read) => pairOf(read()!.id).key16);
  }

  it("leaves out rare files, and keeps those of yesterday's peak", () => {
    const keys = forecastKeys();
    expect(keys).toHaveLength(SERIES_MAX);
    expect([veteran, popular, rising].filter((id) => !keys.includes(keyOf(id)))).toEqual([]);
  });

  it('counts only the files that this PoP forecasts', () => {
    expect(forecastKeys((key16) => key16 >= keyOf(100)).sort()).toEqual(
      range(100, SERIES_MAX - 97).map(keyOf),
    );
  });
});
