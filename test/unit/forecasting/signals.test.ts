import { describe, expect, it } from 'vitest';
import type { DemandForecast } from '../../../forecasting/demand/history.ts';
import { LEAST_EXPECTED, Signals } from '../../../forecasting/signals/signals.ts';
import { SourceTrust } from '../../../forecasting/signals/trust.ts';
import type { Key16, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import type { Summary } from '../../../protocol/demand/summary.ts';

const eu = 'eu' as RegionId;
const us = 'us' as RegionId;
const site = 's' as SiteId;
const HOUR = 3_600_000;
const HORIZON = 2 * HOUR;
const key = (n: number) => n.toString(16).padStart(32, '0') as Key16;
const window = (
  rows: readonly [n: number, region: RegionId, count: number][],
): Pick<Summary, 'resources'> => ({
  resources: rows.map(([n, region, count]) => ({
    key16: key(n),
    site: 's' as SiteId,
    size: 1,
    kind: 1,
    group: 1,
    clients: [0, 0] as const,
    regions: [{ region, count, bytes: 0 }],
  })),
});
const two = () => ({ requests: 2, first: false });
const one = () => ({ requests: 1, first: false });
const fresh = () => new Signals({ regions: () => [eu, us], horizonMs: () => HORIZON });

/** Runs `rounds` horizons with ten signals each. `actuals` returns the actual requests for a resource. */
function live(signals: Signals, rounds: number, actuals: (n: number) => number, source = 'feed', from = 0) {
  for (let round = from; round < from + rounds; round += 1) {
    const now = round * HORIZON;
    for (let i = 0; i < 10; i += 1) {
      const n = round * 10 + i;
      signals.add({ source, key16: key(n), site, strength: 4, at: now, region: eu }, now, two);
      signals.addActuals(window([[n, eu, actuals(n)]]));
    }
    signals.evaluate(now + HORIZON);
  }
  return (from + rounds) * HORIZON;
}

describe('Signals', () => {
  it('raise forecasts only after their source has earned trust', () => {
    const signals = fresh();
    signals.add({ source: 'feed', key16: key(999), site, strength: 4, at: 0 }, 0, two);
    expect(signals.uplift(key(999), eu, 0, 2)).toBe(1);
    const now = live(signals, 12, () => 10);
    const [row] = signals.rows();
    expect(row).toMatchObject({ source: 'feed', trust: 1, open: 0, judged: 121 });
    expect(row?.uplift).toBeGreaterThan(4);
    signals.add({ source: 'feed', key16: key(5_000), site, strength: 4, at: now }, now, two);
    expect(signals.uplift(key(5_000), eu, now, 2)).toBeGreaterThan(4);
    // The uplift fades linearly over the horizon.
    expect(signals.uplift(key(5_000), eu, now + HOUR, 2)).toBeCloseTo(
      (1 + signals.uplift(key(5_000), eu, now, 2)) / 2,
    );
    expect(signals.uplift(key(5_000), eu, now + HORIZON, 2)).toBe(1);
  });

  it('create a forecast for a resource that has none', () => {
    const signals = fresh();
    const now = live(signals, 12, () => 10);
    signals.add({ source: 'feed', key16: key(5_000), site, strength: 4, at: now }, now, two);
    const forecastsFor = (id: string) =>
      signals.forecasts({ now, windowMs: HORIZON / 10, level: 0.9 }, (one) => one === id);
    const [one, other] = forecastsFor('');
    expect(one).toMatchObject({ id: key(5_000) + eu, key16: key(5_000), site, region: eu, model: 'signals' });
    expect(other?.region).toBe(us);
    expect(one?.mean).toBeGreaterThan(2_000 * LEAST_EXPECTED);
    expect(one?.next).toBe(Math.round((one?.mean ?? 0) / 10));
    expect(one?.upper).toBeGreaterThanOrEqual(one?.mean ?? 0);
    expect(forecastsFor(key(5_000) + eu).map(({ region }) => region)).toEqual([us]);
    // An untrusted source creates no forecasts.
    const unknown = fresh();
    unknown.add({ source: 'feed', key16: key(1), site, strength: 4, at: 0 }, 0, two);
    expect(unknown.forecasts({ now: 0, windowMs: 1_000, level: 0.9 }, () => false)).toEqual([]);
  });

  it('scale all values of the matching forecast, and no others', () => {
    const signals = fresh();
    const now = live(signals, 12, () => 10);
    signals.add({ source: 'feed', key16: key(5_000), site, strength: 4, at: now, region: eu }, now, two);
    const forecast = {
      id: '',
      model: 'ses',
      class: 'short',
      next: 30,
      mean: 2_000,
      upper: 4_000,
    } as DemandForecast;
    const lifted = signals.applyUplift(forecast, key(5_000), eu, now);
    // The source's earlier signals brought ten requests where two were expected.
    const factor = lifted.mean / 2_000;
    expect(factor).toBeGreaterThan(4);
    expect(factor).toBeLessThan(6);
    expect(lifted).toEqual({
      ...forecast,
      next: Math.round(30 * factor),
      mean: lifted.mean,
      upper: expect.closeTo(4_000 * factor, -1),
    });
    expect(signals.applyUplift(forecast, key(5_000), us, now)).toBe(forecast);
    const huge = { ...forecast, upper: 2 ** 31 - 1 };
    expect(signals.applyUplift(huge, key(5_000), eu, now).upper).toBe(2 ** 31 - 1);
  });

  it('earn no trust without demand or through chance hits', () => {
    const idle = fresh();
    live(idle, 40, () => 0);
    expect(idle.rows()[0]?.trust).toBe(0);
    // Demand matches the expectation on average: regardless of signals, 2 % of resources get 100 requests.
    const random = seededRandom(7);
    let trusted = 0;
    for (let trial = 0; trial < 40; trial += 1) {
      const chance = fresh();
      live(chance, 30, () => (random.float() < 0.02 ? 100 : 0));
      if ((chance.rows()[0]?.trust ?? 0) > 0) trusted += 1;
    }
    expect(trusted).toBeLessThan(5);
  });

  it('count only the first request for a resource without earlier demand', () => {
    const signals = fresh();
    // One pair in four is requested, as expected. Its 40 requests must not count in favor of the signal.
    for (let round = 0; round < 100; round += 1) {
      const now = round * HORIZON;
      for (let i = 0; i < 4; i += 1) {
        const signal = { source: 'feed', key16: key(round * 4 + i), site, strength: 4, at: now, region: eu };
        signals.add(signal, now, () => ({ requests: 0.25, first: true }));
      }
      signals.addActuals(window([[round * 4, eu, 40]]));
      signals.evaluate(now + HORIZON);
    }
    const [row] = signals.rows();
    expect(row).toMatchObject({ judged: 400, trust: 0 });
    expect(row?.uplift).toBeCloseTo(1, 1);
  });

  it('lose trust when they stop predicting demand', () => {
    const signals = fresh();
    live(signals, 12, () => 10);
    expect(signals.rows()[0]?.trust).toBe(1);
    live(signals, 30, () => 0, 'feed', 12);
    expect(signals.rows()[0]?.trust).toBe(0);
  });

  it('limit sources, keys and pending outcomes, and reject invalid strengths', () => {
    const signals = fresh();
    for (let i = 0; i < 100; i += 1)
      signals.add({ source: `s${i}`, key16: key(1), site, strength: 1, at: 0 }, 0, one);
    expect(signals.rows()).toHaveLength(64);
    for (let n = 0; n < 25_000; n += 1)
      signals.add({ source: 's1', key16: key(n), site, strength: 1, at: 0 }, 0, one);
    expect(signals.size).toBeLessThanOrEqual(20_000);
    expect(signals.size).toBeGreaterThan(19_000);
    expect(signals.rows().find(({ source }) => source === 's1')?.open).toBe(5_000);
    signals.evaluate(HORIZON);
    expect(signals.size).toBe(0);
    expect(signals.rows().reduce((sum, { open }) => sum + open, 0)).toBe(0);
    for (const strength of [0, -1, Number.NaN, Number.POSITIVE_INFINITY])
      expect(signals.add({ source: 's1', key16: key(1), site, strength, at: 0 }, 0, one)).toBe(false);
  });

  it('restore trust from a snapshot and ignore damaged data', () => {
    const signals = fresh();
    live(signals, 12, () => 10);
    const restored = fresh();
    restored.restore(structuredClone(signals.snapshot()));
    expect(restored.rows()).toEqual(signals.rows());
    const trust = new SourceTrust();
    for (const wrong of [
      null,
      [],
      [1, 1, 99, [], []],
      [1, -1, 1, new Array(16).fill(0), new Array(16).fill(0)],
    ])
      trust.restore(wrong);
    expect(trust.row).toEqual(new SourceTrust().row);
    fresh().restore([['a', null], 7, 'x']);
  });
});
