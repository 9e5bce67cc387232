import { expect, it } from 'vitest';
import { withHabit } from '../../../forecasting/demand/habits.ts';
import type { HorizonForecast } from '../../../forecasting/demand/history.ts';

const HOUR = 3_600_000;
const NOTHING: HorizonForecast = { model: 'any', class: 'seasonal', next: 0, mean: 0, relativeVariance: 1 };

/** Returns the requests that are expected from 9 o'clock, after days with these counts at 8 and at 9. */
function expected(days: readonly (readonly [number, number])[], forecast = NOTHING): number {
  const hours = (counts: readonly number[]) => [...Array(8).fill(0), ...counts, ...Array(14).fill(0)];
  const values = [...days.flatMap(hours), ...Array(9).fill(0)];
  const request = { now: values.length * HOUR, windowMs: HOUR, horizonMs: HOUR, level: 0.9 };
  return withHabit(forecast, { start: 0, stepMs: HOUR, values }, request).mean;
}
const peaks = (days: number, requests = 200) => Array.from({ length: days }, () => [0, requests] as const);

it('keeps a daily peak through a holiday, and gives it up after seven missed days', () => {
  expect(expected([...peaks(12), ...peaks(1, 0)])).toBeGreaterThan(80);
  expect(expected([...peaks(12), ...peaks(6, 0)])).toBeGreaterThan(10);
  expect(expected([...peaks(12), ...peaks(7, 0)], { ...NOTHING, mean: 50 })).toBe(0);
});

it('expects a weekly peak after two, and gives it up after two missed ones', () => {
  const week = (requests: number) => [...peaks(1, requests), ...peaks(6, 0)];
  expect(expected([...week(200), ...week(200)])).toBe(100);
  expect(expected([...week(200), ...week(200), ...week(0)])).toBe(50);
  expect(expected([...week(200), ...week(200), ...week(0), ...week(0)])).toBe(0);
});

it('takes the edge of a past daily peak for no weekly one', () => {
  const days = Array.from({ length: 8 }, (_, day) => [30, day % 7 === 0 ? 4 : 0] as const);
  expect(expected([...days, ...peaks(13, 0)])).toBe(0);
});
