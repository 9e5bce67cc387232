import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { Bandwidth } from '../../../protocol/replication/bandwidth.ts';

describe('Bandwidth', () => {
  it('never exceeds its rate over any span, beyond one burst and one chunk', () => {
    fc.assert(
      fc.property(
        fc.integer({ min: 1_000, max: 10_000_000 }),
        fc.array(fc.tuple(fc.integer({ min: 1, max: 1 << 18 }), fc.integer({ min: 0, max: 500 })), {
          maxLength: 200,
        }),
        (rate, takes) => {
          const bucket = new Bandwidth({ bytesPerSecond: rate }, 0);
          let now = 0;
          let sent = 0;
          for (const [bytes, pause] of takes) {
            now += pause;
            if (bucket.take(bytes, now) === 0) sent += bytes;
          }
          expect(sent).toBeLessThanOrEqual(Math.max(rate, 1 << 20) + (rate * now) / 1000 + (1 << 18));
        },
      ),
    );
  });

  it('grants bytes after the returned wait, at a tenth of the rate if clients fill the link', () => {
    const bucket = new Bandwidth({ bytesPerSecond: 1 << 20 }, 0);
    expect(bucket.take(1 << 20, 0)).toBe(0);
    const wait = bucket.take(1 << 19, 0);
    expect(wait).toBe(500);
    bucket.yieldTo(1, 0);
    const slower = bucket.take(1 << 19, 0);
    expect(slower).toBeGreaterThanOrEqual(4_999);
    expect(slower).toBeLessThanOrEqual(5_001);
    expect(bucket.take(1 << 19, slower)).toBe(0);
  });

  it('grants a request above the burst size and delays the next one', () => {
    const bucket = new Bandwidth({ bytesPerSecond: 1000, burstBytes: 1000 }, 0);
    expect(bucket.take(5_000, 0)).toBe(0);
    expect(bucket.take(1, 0)).toBeGreaterThan(3_900);
  });
});
