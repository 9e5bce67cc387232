import { describe, expect, it } from 'vitest';
import { AggregateRate } from '../../../forecasting/signals/aggregate-rate.ts';

const HOUR = 3_600_000;

describe('AggregateRate', () => {
  it('counts only periods with almost no requests as outages', () => {
    const rate = new AggregateRate();
    const outages: number[] = [];
    for (let at = 10_000; at <= 60 * HOUR; at += 10_000) {
      const hour = at / HOUR;
      // Nights have a third of the requests. During a two-hour outage, one request arrives every ten minutes.
      const out = hour > 20 && hour <= 22;
      rate.step(at, out ? Number(at % 600_000 === 0) : hour % 24 < 8 ? 3 : 9, 10_000);
      if (rate.out && outages.at(-1) !== Math.floor(hour)) outages.push(Math.floor(hour));
    }
    expect(outages).toEqual([20, 21, 22]);
    expect(rate.lostMs / HOUR).toBeGreaterThan(1.8);
    expect(rate.lostMs / HOUR).toBeLessThan(2.1);
    expect(rate.out).toBe(false);
  });

  it('treats an outage of more than four days as the new normal', () => {
    const rate = new AggregateRate();
    for (let at = 60_000; at <= 240 * HOUR; at += 60_000) rate.step(at, at < 24 * HOUR ? 100 : 1, 60_000);
    expect(rate.lostMs / HOUR).toBeGreaterThan(90);
    expect(rate.lostMs / HOUR).toBeLessThan(100);
  });

  it('sums simultaneous counts and infers an outage from a gap', () => {
    const rate = new AggregateRate();
    for (let at = 1000; at <= 6 * HOUR; at += 1000) for (let k = 0; k < 5; k++) rate.step(at, 1, 1000);
    expect(rate.out).toBe(false);
    rate.step(9 * HOUR, 1, 1000);
    rate.step(9 * HOUR + 1000, 1, 1000);
    expect(rate.out).toBe(true);
  });
});
