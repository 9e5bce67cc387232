import { describe, expect, it } from 'vitest';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { Sampler } from '../../../protocol/demand/sampler.ts';

/** Returns the weights of requests at an even rate. */
function weigh(sampler: Sampler, perSecond: number, seconds: number, from = 0): number[] {
  return Array.from({ length: perSecond * seconds }, (_, at) =>
    sampler.weigh(from + (1_000 * at) / perSecond),
  );
}

function sampler(): Sampler {
  const random = seededRandom(1);
  return new Sampler(100, () => random.float());
}

const sum = (numbers: readonly number[]) => numbers.reduce((total, one) => total + one, 0);

describe('The sample of demand', () => {
  it('contains every request below its rate', () => {
    expect(new Set(weigh(sampler(), 90, 60))).toEqual(new Set([1]));
  });

  it.each([500, 5_000])('has the same size at %i requests per second, and keeps their total', (perSecond) => {
    const weights = weigh(sampler(), perSecond, 30);
    expect(weights.filter(Boolean).length).toBeLessThan(100 * 40);
    expect(sum(weights) / weights.length).toBeCloseTo(1, 2);
  });

  it('favors none of the files that are always requested in the same order', () => {
    const weights = weigh(sampler(), 1_000, 100);
    for (let file = 0; file < 10; file += 1)
      expect(sum(weights.filter((_, at) => at % 10 === file)) / 10_000).toBeCloseTo(1, 0.6);
  });

  it('contains every request again soon after the load has fallen', () => {
    const one = sampler();
    weigh(one, 5_000, 20);
    expect(new Set(weigh(one, 10, 10, 20_000).slice(20))).toEqual(new Set([1]));
  });
});
