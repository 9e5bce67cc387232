import { describe, expect, it } from 'vitest';
import { AggregateRate } from '../../../forecasting/signals/aggregate-rate.ts';

const HOUR = 3_600_000;

describe('AggregateRate', () => {
  it('counts only periods with almost no requests as outages', () => {
    const whole = new AggregateRate();
    const outages: number[] = [];
    for (let at = 10_000; at <= 60 * HOUR; at += 10_000) {
      const hour = at / HOUR;
      // Nights have a third of the requests. During a two-hour outage, one request arrives every ten minutes.
      const out = hour > 20 && hour <= 22;
      whole.step(at, out ? Number(at % 600_000 === 0) : hour % 24 < 8 ? 3 : 9, 10_000);
      if (whole.out && outages.at(-1) !== Math.floor(hour)) outages.push(Math.floor(hour));
    }
    expect(outages).toEqual([20, 21, 22]);
    expect(whole.lostMs / HOUR).toBeGreaterThan(1.8);
    expect(whole.lostMs / HOUR).toBeLessThan(2.1);
    expect(whole.out).toBe(false);
  });

  it('treats an outage of more than four days as the new normal', () => {
    const whole = new AggregateRate();
    for (let at = 60_000; at <= 240 * HOUR; at += 60_000) whole.step(at, at < 24 * HOUR ? 100 : 1, 60_000);
    expect(whole.lostMs / HOUR).toBeGreaterThan(90);
    expect(whole.lostMs / HOUR).toBeLessThan(100);
  });

  it('sums simultaneous counts and infers an outage from a gap', () => {
    const whole = new AggregateRate();
    for (let at = 1000; at <= 6 * HOUR; at += 1000) for (let k = 0; k < 5; k++) whole.step(at, 1, 1000);
    expect(whole.out).toBe(false);
    whole.step(9 * HOUR, 1, 1000);
    whole.step(9 * HOUR + 1000, 1, 1000);
    expect(whole.out).toBe(true);
  });
});
