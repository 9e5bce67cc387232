import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import type { PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import type { AgreedCapacities } from '../../../protocol/demand/summary.ts';
import { exclusionOf, type TargetPop, targetsOf } from '../../../protocol/placement/targets.ts';
import { charterOf } from '../consensus/decision/charter.ts';

const REGIONS = ['asia', 'eu', 'sa', 'us'] as RegionId[];
const OPEN = 'open' as SiteId;
const LIMITED = 'limited' as SiteId;
const ALLOWED = ['pop-0', 'pop-1', 'pop-2'];

const base = charterOf();
const charter: Charter = {
  ...base,
  regions: REGIONS,
  distances: {
    eu: { us: 90, asia: 180, sa: 200 },
    us: { eu: 90, asia: 150, sa: 120 },
    asia: { eu: 180, us: 150, sa: 280 },
    sa: { eu: 200, us: 120, asia: 280 },
  },
  sites: [
    { ...base.sites[0]!, id: OPEN, allow: ['*'] },
    { ...base.sites[0]!, id: LIMITED, allow: ALLOWED },
  ],
};
const pairs = [OPEN, LIMITED, 'unknown' as SiteId].flatMap((site) =>
  REGIONS.map((region) => ({ site, region })),
);

const popOf = (i: number, region: RegionId, capacities: Partial<AgreedCapacities> = {}): TargetPop => ({
  id: `id-${String(i).padStart(3, '0')}` as PopId,
  name: `pop-${i}`,
  region,
  capacities: { storageBudgetMiB: 1000, fillKiBps: 10_000, load: 0, state: 'up', ...capacities },
});
const pops = fc
  .array(
    fc.record({
      region: fc.constantFrom(...REGIONS),
      storageBudgetMiB: fc.nat(0x7fff_ffff),
      fillKiBps: fc.nat(0x7fff_ffff),
      load: fc.integer({ min: 0, max: 15 }),
      state: fc.constantFrom('up' as const, 'up' as const, 'drain' as const, 'sick' as const),
    }),
    { maxLength: 12 },
  )
  .map((list) => list.map(({ region, ...capacities }, i) => popOf(i, region, capacities)));

describe('targetsOf', () => {
  it('does not depend on the order in which the PoPs are listed', () => {
    fc.assert(
      fc.property(pops, (list) => {
        expect(targetsOf(pairs, [...list].reverse(), charter)).toEqual(targetsOf(pairs, list, charter));
      }),
    );
  });

  it('lists exactly the PoPs that are allowed, up, not saturated and within reach', () => {
    fc.assert(
      fc.property(pops, (list) => {
        for (const { site, region, pops: targets } of targetsOf(pairs, list, charter)) {
          const expected = list.filter(
            ({ name, region: home, capacities: { state, load } }) =>
              (site === OPEN || (site === LIMITED && ALLOWED.includes(name))) &&
              state === 'up' &&
              load < 15 &&
              (home === region || (charter.distances[region]?.[home] ?? 0) <= 250),
          );
          expect([...targets].sort()).toEqual(expected.map(({ id }) => id).sort());
        }
      }),
    );
  });

  const [eu] = [REGIONS[1]!];
  const firstOf = (...list: TargetPop[]) =>
    targetsOf([{ site: OPEN, region: eu }], list, charter)[0]?.pops[0];

  it('prefers the nearest PoP, even if it is busy or short of bandwidth or storage', () => {
    const near = popOf(0, eu);
    const busy = { storageBudgetMiB: 1000, fillKiBps: 10_000, load: 14, state: 'up' } as const;
    const nearby = { ...charter, distances: { eu: { us: 20 } } };
    const first = (capacities: Partial<AgreedCapacities>) =>
      targetsOf([{ site: OPEN, region: eu }], [popOf(0, eu, capacities), popOf(1, REGIONS[3]!)], nearby)[0]
        ?.pops[0];
    expect(firstOf(popOf(1, REGIONS[3]!), near)).toBe(near.id);
    expect([busy, { fillKiBps: 100 }, { storageBudgetMiB: 10 }].map(first)).toEqual(Array(3).fill('id-000'));
  });

  it('spreads sites evenly over equally good PoPs, and moves only the sites of a PoP that leaves', () => {
    const sites = Array.from({ length: 1_000 }, (_, i) => `site-${i}` as SiteId);
    const many = { ...charter, sites: sites.map((id) => ({ ...base.sites[0]!, id, allow: ['*'] })) };
    const equal = Array.from({ length: 5 }, (_, i) => popOf(i, eu));
    const wanted = sites.map((site) => ({ site, region: eu }));
    const before = targetsOf(wanted, equal, many).map(({ pops: [first] }) => first);
    for (const { id } of equal) {
      const share = before.filter((first) => first === id).length;
      expect(share).toBeGreaterThan(140);
      expect(share).toBeLessThan(260);
    }
    const after = targetsOf(wanted, equal.slice(1), many).map(({ pops: [first] }) => first);
    const moved = before.filter((first, i) => first !== after[i]);
    expect(new Set(moved)).toEqual(new Set([equal[0]!.id]));
  });
});

describe('exclusionOf', () => {
  it.each([
    ['not-allowed', LIMITED, popOf(7, REGIONS[1]!)],
    ['not-allowed', 'unknown' as SiteId, popOf(0, REGIONS[1]!)],
    ['drain', OPEN, popOf(0, REGIONS[1]!, { state: 'drain' })],
    ['sick', OPEN, popOf(0, REGIONS[1]!, { state: 'sick' })],
    ['overloaded', OPEN, popOf(0, REGIONS[1]!, { load: 15 })],
    [undefined, OPEN, popOf(0, REGIONS[1]!)],
  ] as const)('returns %s', (exclusion, site, pop) => {
    expect(exclusionOf(pop, { site, region: REGIONS[1]! }, charter)).toBe(exclusion);
  });

  it('returns too-far for a PoP beyond 250 ms', () => {
    expect(exclusionOf(popOf(0, REGIONS[2]!), { site: OPEN, region: REGIONS[0]! }, charter)).toBe('too-far');
  });
});
