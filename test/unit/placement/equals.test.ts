import { expect, it } from 'vitest';
import type { PopId, SiteId } from '../../../protocol/core/ids.ts';
import { orderEquals } from '../../../protocol/placement/targets.ts';

const SITES = Array.from({ length: 50 }, (_, site) => `site-${site}` as SiteId);
const FULL = { storageBudgetMiB: 1_000, fillKiBps: 1_000 };

function firstsBeside(budgets: typeof FULL | undefined): PopId[] {
  const pops = [
    { id: 'a' as PopId, budgets: budgets && FULL },
    { id: 'b' as PopId, budgets },
  ];
  return SITES.map((site) => orderEquals(pops, site)[0]!.id);
}

it.each(['storageBudgetMiB', 'fillKiBps'])(
  'passes over a PoP with under a quarter of the %s of an equal',
  (name) => {
    expect(new Set(firstsBeside({ ...FULL, [name]: 249 }))).toEqual(new Set(['a']));
    expect(firstsBeside({ ...FULL, [name]: 250 })).toEqual(firstsBeside(undefined));
    expect(firstsBeside(undefined)).toContain('b');
  },
);
