import { describe, expect, it } from 'vitest';
import { CurveMemo } from '../../../forecasting/demand/curves.ts';
import { forecastDemand } from '../../../forecasting/demand/forecast.ts';
import type { DemandHistory } from '../../../forecasting/demand/history.ts';
import { integral } from '../../../forecasting/demand/history.ts';
import { shortTermForecast } from '../../../forecasting/demand/short-term.ts';
import { SERIES_MAX } from '../../../forecasting/planner/outlook.ts';
import { countQuantile } from '../../../forecasting/series/count-quantile.ts';

const HOUR = 3_600_000;
const NOW = 480_000 * HOUR + 25 * 60_000;
const REQUEST = { now: NOW, windowMs: 30_000, horizonMs: 600_000, level: 0.9 };

/** Creates history rings for a noiseless demand of `rate(t)` requests per hour. */
function history(rate: (ms: number) => number, hours = 336): DemandHistory {
  const ring = (stepMs: number, length: number) => {
    const end = Math.floor(NOW / stepMs) * stepMs;
    const start = end - length * stepMs;
    return {
      start,
      stepMs,
      values: Array.from({ length }, (_, i) =>
        Math.round((rate(start + (i + 0.5) * stepMs) * stepMs) / HOUR),
      ),
    };
  };
  return { id: 'r', minute: ring(60_000, 59), ten: ring(600_000, 143), hour: ring(HOUR, hours) };
}

describe('forecastDemand', () => {
  it('predicts the rise of a daily cycle', () => {
    const rate = (ms: number) => 6000 + 5000 * Math.sin(((ms % (24 * HOUR)) / (24 * HOUR)) * 2 * Math.PI);
    const forecast = forecastDemand(history(rate), { ...REQUEST, horizonMs: 3 * HOUR });
    const truth = (rate(NOW + 0.5 * HOUR) + rate(NOW + 1.5 * HOUR) + rate(NOW + 2.5 * HOUR)) * 1000;
    expect(forecast.mean / truth).toBeGreaterThan(0.93);
    expect(forecast.mean / truth).toBeLessThan(1.07);
    expect(forecast.model).not.toContain('burst');
  });

  it('forecasts steady demand in thousandths of a request', () => {
    const forecast = forecastDemand(
      history(() => 3600),
      REQUEST,
    );
    expect(forecast.mean / 600_000).toBeCloseTo(1, 1);
    expect(forecast.next / 30_000).toBeCloseTo(1, 1);
    expect(forecast.upper).toBeGreaterThanOrEqual(forecast.mean);
  });

  it('follows the rise and decay of a burst instead of the daily cycle', () => {
    const burst = (from: number) => (ms: number) => 60 * (ms > NOW - from * 60_000 ? 30 : 1);
    const rising = forecastDemand(history(burst(6)), REQUEST);
    expect(rising.mean).toBeGreaterThan(150_000);
    const fallen = (ms: number) => (ms > NOW - 8 * 60_000 ? 60 : ms > NOW - 40 * 60_000 ? 3600 : 60);
    const falling = forecastDemand(history(fallen, 24), REQUEST);
    expect(falling.mean).toBeLessThan(200_000);
  });

  it('extrapolates a recent burst without a day of history', () => {
    const recent = history((ms) => (ms > NOW - 10 * 60_000 ? 1200 : 0));
    const forecast = forecastDemand(recent, REQUEST);
    expect(forecast.mean).toBeGreaterThan(120_000);
    expect(forecast.mean).toBeLessThan(400_000);
  });

  it('detects a burst that the coarse rings do not show yet', () => {
    const request = { ...REQUEST, horizonMs: 2 * HOUR };
    // A burst of four minutes, after a quiet day and for a resource without earlier requests.
    for (const before of [2, 0]) {
      const forecast = forecastDemand(
        history((ms) => (ms > NOW - 4 * 60_000 ? 3600 : before)),
        request,
      );
      expect(forecast.mean).toBeGreaterThan(2_000_000);
      expect(forecast.upper).toBeGreaterThan(forecast.mean);
    }
  });

  it('forecasts rare demand above zero and uses the prior without history', () => {
    const rare = history((ms) => (Math.floor(ms / HOUR) % 24 === 3 ? 1 : 0));
    const forecast = forecastDemand(rare, REQUEST);
    expect(forecast.mean).toBeGreaterThan(0);
    expect(forecast.mean).toBeLessThan(100);
    const unseen = forecastDemand(
      { ...history(() => 0), prior: { requests: 12, overMs: 2 * HOUR } },
      REQUEST,
    );
    expect(unseen).toMatchObject({ model: 'borrowed', mean: 1000, next: 50 });
  });

  it('follows the time, the horizon and the counts of a short series in spite of a memo', () => {
    const memo = new CurveMemo();
    for (const rate of [600, 600, 6_000])
      for (const horizonMs of [600_000, 7_200_000])
        for (const later of [0, 10_000, 20_000]) {
          const series = history((ms) => rate + ((ms - NOW) / HOUR) * 20, 24);
          const request = { ...REQUEST, now: NOW + later, horizonMs };
          expect(forecastDemand(series, request, memo)).toEqual(forecastDemand(series, request));
        }
  });

  it('fits each series once a step, also with as many as an epoch can have', () => {
    const memo = new CurveMemo();
    const curve = { start: 0, stepMs: 60_000, values: [1] };
    const fitsOfEpoch = (minute: number) => {
      let fits = 0;
      for (let id = 0; id < SERIES_MAX; id++)
        memo.of('short', String(id), { ...curve, start: minute * 60_000 }, [], () => {
          fits += 1;
          return { model: 'naive', class: 'short', relativeVariance: 1, curve };
        });
      return fits;
    };
    expect([1, 1, 2, 2].map(fitsOfEpoch)).toEqual([SERIES_MAX, 0, SERIES_MAX, 0]);
  });

  it('keeps the curve of a coarse ring from minute to minute, until a burst overtakes it', () => {
    const memo = new CurveMemo();
    const series = history(() => 600, 24);
    const followedBy = (...counts: number[]) => {
      const minute = { ...series.minute, values: [...series.minute.values, ...counts] };
      const request = { ...REQUEST, now: NOW + counts.length * 60_000, horizonMs: 2 * HOUR };
      return shortTermForecast({ ...series, minute }, request, 0, false, memo);
    };
    const { curve } = followedBy();
    expect(followedBy(12, 9).curve).toBe(curve);
    expect(followedBy(12, 9, 400).class).toBe('burst');
  });

  it('returns the same result with and without a memo', () => {
    const memo = new CurveMemo();
    const series = history((ms) => 500 + (Math.floor(ms / HOUR) % 24) * 40);
    const plain = forecastDemand(series, REQUEST);
    expect(forecastDemand(series, REQUEST, memo)).toEqual(plain);
    expect(forecastDemand(series, REQUEST, memo)).toEqual(plain);
  });
});

describe('countQuantile', () => {
  it('matches tabulated Poisson quantiles', () => {
    // Tables: P(X ≤ 2) = 0.9197, P(X ≤ 3) = 0.9810 for mean 1; P(X ≤ 14) = 0.9165, P(X ≤ 15) = 0.9513 for mean 10.
    expect(countQuantile(1, 1, 0.95)).toBe(3);
    expect(countQuantile(1, 1, 0.9)).toBe(2);
    expect(countQuantile(10, 10, 0.95)).toBe(15);
  });
  it('widens with dispersion and meets its approximation for large means', () => {
    expect(countQuantile(10, 60, 0.95)).toBeGreaterThan(20);
    const exact = countQuantile(255, 2000, 0.95);
    const near = countQuantile(257, 2015, 0.95);
    expect(Math.abs(near - exact)).toBeLessThan(6);
  });
});

describe('integral', () => {
  it('counts partial steps and extends the last one', () => {
    const curve = { start: 0, stepMs: 10, values: [1, 2] };
    expect(integral(curve, 5, 15)).toBeCloseTo(1.5);
    expect(integral(curve, 10, 40)).toBeCloseTo(6);
    expect(integral(curve, 7, 7)).toBe(0);
  });
});
