import { describe, expect, it } from 'vitest';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';

describe('BoundedMap', () => {
  it('drops the entry that was set longest ago, and returns it', () => {
    const map = new BoundedMap<string, number>(2);
    map.set('a', 1);
    map.set('b', 2);
    expect(map.set('a', 3)).toEqual([]);
    expect(map.set('c', 4)).toEqual([['b', 2]]);
    expect([...map]).toEqual([
      ['a', 3],
      ['c', 4],
    ]);
  });

  it('drops a 64th of a large map at a time, and never exceeds its bound', () => {
    const map = new BoundedMap<number, true>(128);
    let most = 0;
    const dropped: number[] = [];
    for (let key = 0; key < 1_000; key += 1) {
      for (const [oldest] of map.set(key, true)) dropped.push(oldest);
      most = Math.max(most, map.size);
    }
    expect(most).toBe(128);
    expect(map.size).toBeGreaterThanOrEqual(126);
    expect(dropped).toEqual(Array.from({ length: 1_000 - map.size }, (_, key) => key));
  });
});
