import { expect, it } from 'vitest';
import { HeapPace } from '../../../node/platform/heap-pace.ts';

const GIB = 1024 ** 3;

it('heaps get more room only while full collections are frequent and memory is plentiful', () => {
  const pace = new HeapPace(4 * GIB);
  const percentAt = (now: number, resident = GIB / 2) => pace.room(now, () => resident).percent;
  for (const now of [1_000, 11_000, 21_000]) pace.collected('full', now);
  expect(percentAt(21_000)).toBe(30);
  pace.collected('full', 22_000);
  expect([percentAt(22_000), percentAt(22_000, 2 * GIB), percentAt(90_000)]).toEqual([50, 30, 30]);
});

it('the young generation grows while it is collected five times a second', () => {
  const pace = new HeapPace(4 * GIB);
  const youngMibAt = (now: number) => pace.room(now, () => GIB / 2).youngBytes / 2 ** 20;
  for (const now of [1_000, 2_000, 3_000]) pace.collected('young', now);
  expect(youngMibAt(3_000)).toBe(12);
  pace.collected('young', 3_100);
  expect([youngMibAt(3_100), youngMibAt(90_000)]).toEqual([24, 12]);
});
