import { expect, it } from 'vitest';
import { hitWarnings, sumOfFigures } from '../../../../protocol/admin/canary/verdict.ts';

const figures = (hits: number, requests: number) => ({ ...sumOfFigures([]), hits, requests });

it('warns if the hits collapse in a trial with enough requests', () => {
  const before = figures(900, 1000);
  expect(hitWarnings({ before, during: figures(20, 200) })).toEqual([
    expect.stringContaining('from 90 % to 10 %'),
  ]);
  for (const during of [figures(120, 200), figures(0, 5)])
    expect(hitWarnings({ before, during })).toEqual([]);
});
