import { describe, expect, it } from 'vitest';
import type { AccuracyTally } from '../../../forecasting/demand/accuracy.ts';
import { ACCURACY } from '../../../node/storage/storage.ts';
import type { RegionId } from '../../../protocol/core/ids.ts';

const sums = (samples: number) => ({
  samples,
  absolute: 1.25,
  scaled: 1,
  naive: 3,
  signed: -0.5,
  actual: 9,
  covered: 3,
  pinball: 0.1,
});
const tally: AccuracyTally = {
  model: 'burst:fading-2+growth-fast',
  class: 'burst',
  region: 'eu' as RegionId,
  next: sums(4),
  horizon: sums(0.5),
};

describe('Accuracy table', () => {
  it('round-trips a tally', () => {
    expect(ACCURACY.decode(ACCURACY.encode(tally))).toEqual(tally);
  });

  it('rejects invalid and truncated tallies', () => {
    const damaged: AccuracyTally[] = [
      { ...tally, region: 'No Region' as RegionId },
      { ...tally, next: { ...sums(1), samples: Number.NaN } },
      { ...tally, next: { ...sums(1), naive: -1 } },
      { ...tally, horizon: { ...sums(1), actual: Number.POSITIVE_INFINITY } },
    ];
    for (const one of damaged) expect(() => ACCURACY.decode(ACCURACY.encode(one))).toThrow();
    const bytes = ACCURACY.encode(tally);
    for (let length = 0; length < bytes.length; length += 1) {
      expect(() => ACCURACY.decode(bytes.subarray(0, length))).toThrow();
    }
  });
});
