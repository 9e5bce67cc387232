import { describe, expect, it } from 'vitest';
import { predictSeries } from '../../../forecasting/series/prediction.ts';
import { select } from '../../../forecasting/series/selection.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';

const random = seededRandom(12);
/** Hourly demand whose level and noise follow a daily cycle. */
const series = (length: number) =>
  Float64Array.from({ length }, (_, t) => {
    const day = 1 + Math.sin((t / 24) * 2 * Math.PI);
    return 100 + 100 * day + (5 + 30 * day) * (random.float() + random.float() - 1);
  });

const repeat = (length: number, value: number): number[] => Array(length).fill(value);
const around = (length: number, level: number) =>
  Array.from({ length }, (_, t) => level - 2 + (((t * t * t) % 37) % 5));
const hourly = (values: number[], horizon = 4) =>
  predictSeries(
    { id: '', startMs: 0, stepMs: 3_600_000, values },
    { horizon, seasons: [24, 168], level: 0.95 },
  );

describe('predictSeries with a history that no longer describes the series', () => {
  it.each([
    ['zeros, then demand', [...repeat(500, 0), ...repeat(40, 50)], 50],
    ['a stray request long before the demand', [900, ...repeat(500, 0), ...around(40, 50)], 50],
    ['a rise', [...repeat(500, 1), ...around(40, 50)], 50],
    ['a fall', [...around(300, 1000), ...around(30, 100)], 100],
    ['one spike at the end', [...around(200, 100), 5000], 100],
    ['a spike at each end', [5000, ...around(200, 100), 5000], 100],
    ['a flash crowd yesterday', [...around(200, 100), ...repeat(8, 5000), ...around(16, 100)], 100],
    ['one dip at the end', [...around(200, 100), 0], 100],
  ])('forecasts the current level after %s', (_what, values, level) => {
    const { mean, lower, upper } = hourly(values, 48);
    for (const h of [0, 1, 2, 3, 23]) {
      expect(mean[h]! / level).toBeCloseTo(1, 1);
      expect(lower[h]).toBeLessThanOrEqual(level);
      expect(upper[h]).toBeGreaterThanOrEqual(level);
    }
  });

  it('widens the interval by a spike that may continue', () => {
    expect(hourly([...around(200, 100), 5000]).upper[0]).toBe(5000);
  });

  it('does not take a lasting rise within the daily range for an outlier', () => {
    const values = around(480, 200).map(
      (value, t) => value + 100 * Math.sin((t * Math.PI) / 12) + (t >= 462 ? 150 : 0),
    );
    expect(hourly(values).mean[0]).toBeGreaterThan(250);
  });

  it('expects a spike that recurs every week', () => {
    const values = around(4 * 168 + 30, 100).map((value, t) => (t % 168 === 30 ? 5000 : value));
    expect(hourly(values).mean[0]).toBeGreaterThan(2500);
  });

  it('returns the same first steps for every horizon', () => {
    const start = (horizon: number) => {
      const { mean, lower, upper } = hourly(around(300, 100), horizon);
      return [mean, lower, upper].map((row) => row.slice(0, 4));
    };
    for (const horizon of [24, 48, 200]) expect(start(horizon)).toEqual(start(4));
  });
});

describe('predictSeries', () => {
  it('covers about 95 % of the next three hours at any time of day', () => {
    let inside = 0;
    let count = 0;
    for (let i = 0; i < 150; i++) {
      const values = series(240 + i);
      const history = { id: '', startMs: 0, stepMs: 3_600_000, values: values.subarray(0, -3) };
      const { lower, upper } = predictSeries(history, { horizon: 3, seasons: [24, 168], level: 0.95 });
      for (let h = 0; h < 3; h++) {
        const value = values.at(h - 3)!;
        count++;
        if (value >= lower[h]! && value <= upper[h]!) inside++;
      }
    }
    expect(inside / count).toBeGreaterThan(0.93);
    expect(inside / count).toBeLessThan(0.995);
  });

  it('evaluates models over a whole season for any horizon', () => {
    for (const horizon of [1, 3, 10, 24, 48]) {
      const { spacing } = select(series(600), [24, 168], horizon, { holdouts: 10 }).options;
      expect(10 * spacing).toBeGreaterThanOrEqual(24);
    }
  });

  it('widens its intervals if the series is shorter than a requested season', () => {
    const values = series(20);
    const width = (seasons: number[]) => {
      const { lower, upper } = predictSeries(
        { id: '', startMs: 0, stepMs: 3_600_000, values },
        { horizon: 3, seasons, level: 0.95 },
      );
      return upper[0]! - lower[0]!;
    };
    expect(width([24])).toBeGreaterThan(width([]));
  });
});
