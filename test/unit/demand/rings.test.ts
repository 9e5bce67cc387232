import { describe, expect, it } from 'vitest';
import { Rings } from '../../../protocol/demand/rings.ts';

const MINUTE = 60_000;
const START = 1_000 * 60 * MINUTE;

describe('Rings', () => {
  it('keeps the counts of all series while those of one grow to 32 bits', () => {
    const rings = new Rings(2);
    const [quiet, busy] = [rings.open(), rings.open()];
    const minutesOf = (slot: number) => rings.read(slot, 'minute', START + MINUTE, START).values;
    rings.add(quiet, START, 7);
    let total = 0;
    for (const next of [0xff, 0x100, 0xffff, 0x1_0000, 0xffff_ffff]) {
      rings.add(busy, START, next - total);
      total = next;
      expect([minutesOf(quiet), minutesOf(busy)]).toEqual([[7], [total]]);
    }
  });

  it('loads large counts into an empty history', () => {
    const [before, after] = [new Rings(1), new Rings(1)];
    before.add(before.open(), START, 70_000);
    after.load(after.open(), before.save(0));
    expect(after.read(0, 'hour', START + 60 * MINUTE, START).values).toEqual([70_000]);
  });
});
