import { describe, expect, it } from 'vitest';
import type { Key16, PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { tagOf } from '../../../protocol/core/ports/entries.ts';
import { ReplicaUtility } from '../../../protocol/placement/replica-utility.ts';
import { PeerHoldings } from '../../../protocol/replication/catalogue/holdings.ts';

const HOUR_MS = 3_600_000;
const HORIZON_MS = 2 * HOUR_MS;
const SITE = 'www' as SiteId;
const FILES = Array.from({ length: 500 }, (_, file) => String(file + 1_000).repeat(8) as Key16);

function createPop(isStored = false) {
  const stored = { budgetBytes: 1e10, has: () => isStored, random: () => undefined };
  const utility = new ReplicaUtility('here' as PopId, stored, new PeerHoldings(), 4_096);
  const clock = { now: Date.UTC(2026, 0, 5) };
  /** Returns the number of replicas that a forecast for all files causes. */
  const forecast = (requests = 30, size = 1e4) => {
    const rate = (1_000 * requests) / HORIZON_MS;
    const orders = utility.expect(
      FILES.map((key16) => ({ key16, site: SITE, size, rate })),
      HORIZON_MS,
      clock.now,
    );
    utility.cancelOrders();
    return orders.filter(({ kind }) => kind === 'forecast').length;
  };
  const day = (comesTrue: boolean) => {
    const copies = forecast();
    const request = {
      site: SITE,
      region: 'eu' as RegionId,
      bytes: 1e4,
      size: 1e4,
      shareable: true,
      at: clock.now + HOUR_MS,
    };
    if (comesTrue) utility.request(FILES.map((key16, clientPrefix) => ({ ...request, key16, clientPrefix })));
    utility.expect([], HORIZON_MS, clock.now + 4 * HOUR_MS);
    clock.now += 24 * HOUR_MS;
    return copies;
  };
  return { utility, clock, forecast, day };
}

describe('A forecast for files without recent requests', () => {
  it('replicates them although the site keeps purging surrogate keys', () => {
    const { utility, clock, forecast } = createPop();
    utility.warming.purgedMany(SITE, clock.now);
    expect(forecast()).toBe(500);
  });

  it('replicates all of them, loses its credit when it turns wrong, and regains it without replicas', () => {
    const { day } = createPop();
    expect([true, true, true].map(day)).toEqual([500, 500, 500]);
    expect([false, false, false].map(day).at(-1)).toBe(0);
    expect([true, true].map(day)).toEqual([0, 500]);
  });

  it('keeps its credit for the next peak although the forecasts that linger after each one fail', () => {
    const { utility, clock, forecast } = createPop();
    const peak = { site: SITE, region: 'eu' as RegionId, bytes: 1e4, size: 1e4, shareable: true };
    utility.request(FILES.map((key16, clientPrefix) => ({ ...peak, key16, clientPrefix, at: clock.now })));
    for (const hours of [0.5, 3, 3.5]) {
      clock.now += hours * HOUR_MS;
      forecast();
    }
    clock.now += 4 * HOUR_MS;
    utility.expect([], HORIZON_MS, clock.now);
    clock.now += 11 * HOUR_MS;
    expect(forecast()).toBe(500);
  });

  it('replicates a file of which a signal promises only the first request', () => {
    expect(createPop().forecast(0.9, 0)).toBe(500);
    expect(createPop().forecast(0.1, 0)).toBe(0);
  });

  it('replicates an evicted file again only if the forecast has risen', () => {
    const { utility, clock, forecast } = createPop();
    forecast();
    utility.eviction.evicted({ tag: tagOf(FILES[0]!), bytes: 1_000, uses: 1, idleMs: 0 }, clock.now);
    expect([forecast(), forecast(70)]).toEqual([499, 500]);
  });

  it('has stored files refreshed, unless a lifetime of seconds has less than one request', () => {
    const { utility, clock, forecast } = createPop(true);
    const resumed: Key16[] = [];
    utility.onAnticipated = (key16) => void resumed.push(key16);
    forecast(1e4);
    forecast(1e4);
    expect(resumed).toEqual(FILES);
    expect([HOUR_MS, 500].map((ms) => utility.isExpectedWithin(FILES[0]!, ms, clock.now))).toEqual([
      true,
      false,
    ]);
  });
});
