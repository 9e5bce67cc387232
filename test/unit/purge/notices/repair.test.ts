import { describe, expect, it } from 'vitest';
import { LedgerRepair } from '../../../../protocol/purge/notices/repair.ts';
import { popOf } from '../invalidation/pops.ts';

const roster = [popOf(2), popOf(3)];

describe('LedgerRepair', () => {
  it.each([
    ['all PoPs have sent their purges', roster, true, 'restored', 1],
    ['no peer had a purge of this PoP', roster, false, 'purge-all', 1],
    ['a PoP cannot be reached', roster.slice(1), true, 'purge-all', 29],
  ])('ends if %s', (_name, inSync, hasOwnPurges, outcome, waits) => {
    const repair = new LedgerRepair(false);
    const steps = Array.from({ length: waits + 1 }, () => repair.tick({ roster, inSync, hasOwnPurges }));
    expect(steps).toEqual([...Array(waits).fill('wait'), outcome]);
  });
});
