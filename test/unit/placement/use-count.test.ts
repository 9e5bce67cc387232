import { expect, it } from 'vitest';
import { aged, idleMsOf, usesOf, withUse } from '../../../protocol/placement/use-count.ts';

const DAY_MS = 86_400_000;
const START = Date.UTC(2027, 0);

it('an untouched response never counts as used again, in ten years', () => {
  let count = withUse(0, START);
  expect(idleMsOf(count, START + 700 * DAY_MS)).toBe(700 * DAY_MS);
  for (let day = 30; day < 3_660; day += 1) {
    expect(usesOf(count, START + day * DAY_MS)).toBeLessThan(1e-6);
    count = aged(count, START + day * DAY_MS);
  }
});

it('a use from before the clock was set back by hours counts as recent', () => {
  expect(usesOf(withUse(0, START + DAY_MS / 3), START)).toBe(1);
});
