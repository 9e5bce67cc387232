import { describe, expect, it } from 'vitest';
import { TokenBucket } from '../../../protocol/core/token-bucket.ts';

const RATE = { perSecond: 10, burst: 5 };

describe('TokenBucket', () => {
  it('allows a burst, then refills at its rate up to the burst size', () => {
    const bucket = new TokenBucket(RATE, 1_000);
    const taken = (now: number) => Array.from({ length: 10 }, () => bucket.take(now)).filter(Boolean).length;
    expect([1_000, 1_099, 1_100, 1_300, 60_000].map(taken)).toEqual([5, 0, 1, 2, 5]);
  });

  it('takes all requested tokens or none', () => {
    const bucket = new TokenBucket(RATE, 0);
    expect([bucket.take(0, 6), bucket.take(0, 4), bucket.take(0, 2)]).toEqual([false, true, false]);
    expect(bucket.available(0)).toBe(1);
  });

  it('repays a debt before it grants more tokens', () => {
    const bucket = new TokenBucket(RATE, 0);
    bucket.spend(0, 8);
    expect([bucket.available(0), bucket.take(300), bucket.take(400)]).toEqual([-3, false, true]);
  });

  it('applies a new rate from the time of the change', () => {
    const bucket = new TokenBucket(RATE, 0);
    bucket.spend(0, 5);
    bucket.setRate({ perSecond: 1, burst: 5 }, 200);
    expect(bucket.available(1_200)).toBe(3);
  });

  it('gains nothing from a clock that goes back', () => {
    const bucket = new TokenBucket(RATE, 1_000);
    bucket.spend(1_000, 5);
    expect(bucket.available(0)).toBe(0);
  });
});
