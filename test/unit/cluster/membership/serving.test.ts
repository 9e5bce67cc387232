import { describe, expect, it } from 'vitest';
import { absentFrom, mayBeServing } from '../../../../protocol/cluster/membership/serving.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';

const pops = (names: string) => [...names] as PopId[];

describe('The PoPs that a purge waits for', () => {
  it('are all known PoPs and members that the operator has not excluded', () => {
    const isExcluded = (pop: PopId) => pop === 'x';
    const self = 'a' as PopId;
    expect(mayBeServing({ self, known: pops('cbx'), members: pops('abd'), isExcluded })).toEqual(pops('bcd'));
  });

  it('are missing unless they are drained, or have acknowledged and are on one machine', () => {
    const replies = { awaited: pops('bcde'), acknowledged: new Set(pops('abce')), cloned: pops('ace') };
    expect(absentFrom({ ...replies, isDrained: (pop) => pop === 'e' })).toEqual({
      missing: pops('acd'),
      drained: pops('e'),
    });
  });
});
