import { describe, expect, it } from 'vitest';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { type RoutingInput, type RoutingPop, RoutingTable } from '../../../protocol/routing/table.ts';

const region = (name: string) => name as RegionId;
const site = 'shop' as SiteId;
const other = 'press' as SiteId;
const eu = region('eu');
const us = region('us');
const asia = region('asia');
const key = 'ab'.repeat(16) as Key16;

function pop(name: string, at: RegionId, over: Partial<RoutingPop> = {}): RoutingPop {
  return {
    id: `id-${name}` as PopId,
    name,
    region: at,
    addresses: { v4: [`192.0.2.${name.length}`], v6: [`2001:db8::${name.length}`] },
    load: 0,
    state: 'up',
    reachable: true,
    ...over,
  };
}

const siteOf = (id: SiteId, allow: readonly string[]) =>
  ({ id, allow }) as unknown as Charter['sites'][number];

function input(pops: readonly RoutingPop[], over: Partial<RoutingInput> = {}): RoutingInput {
  return {
    charter: {
      regions: [eu, us, asia],
      defaultRegion: eu,
      distances: {
        eu: { paris: 10, berlin: 20, boston: 90, tokyo: 230 },
        us: { paris: 90, berlin: 110, boston: 10, tokyo: 150 },
        asia: { paris: 230, berlin: 220, boston: 150, tokyo: 10 },
      },
      sites: [siteOf(site, ['*']), siteOf(other, ['paris', 'boston'])],
    },
    pops,
    holders: () => undefined,
    preferred: () => undefined,
    epoch: 1,
    ...over,
  };
}

const four = (over: Record<string, Partial<RoutingPop>> = {}) => [
  pop('paris', eu, over.paris),
  pop('berlin', eu, over.berlin),
  pop('boston', us, over.boston),
  pop('tokyo', asia, over.tokyo),
];
const names = (pops: readonly RoutingPop[]) => pops.map(({ name }) => name);
const chosen = (table: RoutingTable, at: RegionId, target: { site: SiteId; key16?: Key16 } = { site }) =>
  names(table.choose(at, target));

describe('RoutingTable: choice of a PoP', () => {
  it('orders PoPs by distance', () => {
    const table = RoutingTable.build(input(four()));
    expect(chosen(table, eu)).toEqual(['paris', 'berlin', 'boston', 'tokyo']);
    expect(chosen(table, asia)).toEqual(['tokyo', 'boston', 'berlin', 'paris']);
  });

  it('uses the default for an unknown region, and no PoP for an unknown site', () => {
    const table = RoutingTable.build(input(four()));
    expect(chosen(table, region('mars'))[0]).toBe('paris');
    expect(table.choose(eu, { site: 'nobody' as SiteId })).toEqual([]);
    expect(RoutingTable.empty().choose(eu, { site })).toEqual([]);
    expect(RoutingTable.empty().pick(eu, site, key, 'v4', 0)).toBe(-1);
  });

  it('never chooses a PoP that the site does not allow', () => {
    const table = RoutingTable.build(
      input(four({ paris: { state: 'sick' }, boston: { reachable: false } }), {
        holders: () => ['id-berlin' as PopId],
      }),
    );
    expect(chosen(table, eu, { site: other })).toEqual(['paris', 'boston']);
    expect(chosen(table, eu, { site: other, key16: key })).toEqual(['paris', 'boston']);
  });

  it('uses draining, sick and unreachable PoPs only as a last resort', () => {
    const sick = RoutingTable.build(input(four({ paris: { state: 'sick' }, berlin: { state: 'drain' } })));
    expect(chosen(sick, eu)).toEqual(['boston', 'tokyo', 'berlin']);
    const cut = RoutingTable.build(input(four({ paris: { reachable: false } })));
    expect(chosen(cut, eu)).toEqual(['berlin', 'boston', 'tokyo']);
    const draining = RoutingTable.build(
      input(four().map((p) => ({ ...p, state: p.name === 'tokyo' ? 'drain' : 'sick' }))),
    );
    expect(chosen(draining, eu)).toEqual(['tokyo']);
    const allSick = RoutingTable.build(input(four().map((p) => ({ ...p, state: 'sick' }))));
    expect(chosen(allSick, eu)[0]).toBe('paris');
  });

  it('prefers the PoP with the larger share of the regional demand, unless it is far', () => {
    const near = RoutingTable.build(input(four(), { preferred: () => 'id-berlin' as PopId }));
    expect(chosen(near, eu)[0]).toBe('berlin');
    const far = RoutingTable.build(input(four(), { preferred: () => 'id-tokyo' as PopId }));
    expect(chosen(far, eu)[0]).toBe('paris');
  });

  it('prefers the nearest holder of a resource, unless all are far, sick or draining', () => {
    const held = (...ids: string[]) => ({ holders: () => ids.map((id) => `id-${id}` as PopId) });
    const target = { site, key16: key };
    expect(chosen(RoutingTable.build(input(four(), held('boston', 'berlin'))), eu, target)[0]).toBe('berlin');
    expect(chosen(RoutingTable.build(input(four(), held('boston'))), eu, target)[0]).toBe('boston');
    expect(chosen(RoutingTable.build(input(four(), held('tokyo'))), eu, target)[0]).toBe('paris');
    expect(chosen(RoutingTable.build(input(four(), held('gone'))), eu, target)[0]).toBe('paris');
    for (const over of [{ state: 'sick' }, { state: 'drain' }, { reachable: false }] as const) {
      const table = RoutingTable.build(input(four({ berlin: over }), held('berlin')));
      expect(chosen(table, eu, target)[0]).toBe('paris');
    }
  });

  it('looks up holders only for resource queries', () => {
    const asked: Key16[] = [];
    const table = RoutingTable.build(
      input(four(), {
        holders: (key16) => {
          asked.push(key16);
          return undefined;
        },
      }),
    );
    table.choose(eu, { site });
    expect(asked).toEqual([]);
    table.choose(eu, { site, key16: key });
    expect(asked).toEqual([key]);
  });

  it('spreads sites consistently over equally near PoPs', () => {
    const twins = Array.from({ length: 8 }, (_, i) => pop(`twin${i}`, eu));
    const sites = Array.from({ length: 64 }, (_, i) => siteOf(`s${i}` as SiteId, ['*']));
    const build = (pops: readonly RoutingPop[]) => {
      const base = input(pops);
      return RoutingTable.build({ ...base, charter: { ...base.charter, sites } });
    };
    const table = build(twins);
    const reversed = build([...twins].reverse());
    const used = new Set<string>();
    for (const { id } of sites) {
      const [first] = chosen(table, eu, { site: id });
      used.add(first!);
      expect(chosen(reversed, eu, { site: id })[0]).toBe(first);
    }
    expect(used.size).toBeGreaterThanOrEqual(6);
  });
});

describe('RoutingTable: address families', () => {
  const only4 = { addresses: { v4: ['192.0.2.1'], v6: [] } };
  const only6 = { addresses: { v4: [], v6: ['2001:db8::1'] } };
  const nameAt = (table: RoutingTable, family: 'v4' | 'v6') =>
    table.pops[table.pick(eu, site, undefined, family, 0)]?.name;

  it('falls back to the next PoP with an IPv4 address at any distance', () => {
    const table = RoutingTable.build(input(four({ paris: only6, berlin: only6, boston: only6 })));
    expect(nameAt(table, 'v4')).toBe('tokyo');
    expect(nameAt(table, 'v6')).toBe('paris');
  });

  it('does not fall back to a drained PoP for IPv6', () => {
    const table = RoutingTable.build(input([pop('paris', eu, only4), pop('berlin', eu, { state: 'drain' })]));
    expect(nameAt(table, 'v6')).toBeUndefined();
  });

  it('falls back to another PoP for IPv6 only if it is about as near', () => {
    expect(nameAt(RoutingTable.build(input(four({ paris: only4 }))), 'v6')).toBe('berlin');
    expect(nameAt(RoutingTable.build(input(four({ paris: only4, berlin: only4 }))), 'v6')).toBeUndefined();
    expect(nameAt(RoutingTable.build(input(four({ paris: only6 }))), 'v6')).toBe('paris');
  });
});

describe('RoutingTable: overload', () => {
  const share = (table: RoutingTable, at: RegionId, turns = 640) => {
    const counts: Record<string, number> = {};
    for (let turn = 0; turn < turns; turn += 1) {
      const name = table.pops[table.pick(at, site, undefined, 'v4', turn)]!.name;
      counts[name] = (counts[name] ?? 0) + 1 / turns;
    }
    return counts;
  };

  it('diverts an evenly interleaved share to PoPs with spare capacity', () => {
    const table = RoutingTable.build(input(four({ paris: { load: 15 }, berlin: { load: 14 } })));
    const parts = share(table, eu);
    expect(parts.berlin).toBeUndefined();
    expect(parts.paris).toBeGreaterThan(0.7);
    expect(parts.boston).toBeGreaterThan(parts.tokyo!);
    const first = table.choose(eu, { site }, 0)[0]!.name;
    const runs = Array.from({ length: 64 }, (_, turn) => table.choose(eu, { site }, turn)[0]!.name);
    const longestAway = runs
      .join(' ')
      .split('paris')
      .map((gap) => gap.trim().split(' ').filter(Boolean).length);
    expect(first).toBe('paris');
    expect(Math.max(...longestAway)).toBe(1);
  });

  it('moves the clients of a lost PoP to the nearest PoPs with spare capacity', () => {
    const before = RoutingTable.build(input(four({ paris: { load: 10 }, berlin: { load: 7 } })));
    const over = { paris: { load: 0, reachable: false }, berlin: { load: 7 } };
    const lost = { ...over, paris: { load: 10, reachable: false } };
    const after = RoutingTable.build(input(four(lost)), before);
    // Paris had ten units of load. Five belong to a site that excludes Berlin, which has room for four of the rest.
    expect(share(after, eu)).toEqual({ berlin: expect.closeTo(0.8, 1), boston: expect.closeTo(0.2, 1) });
    expect(share(after, us)).toEqual({ boston: expect.closeTo(1) });
    // Nothing moves before the next reports, however often the table is built.
    let again = after;
    for (let i = 0; i < 5; i += 1) again = RoutingTable.build(input(four(over)), again);
    expect(share(again, eu)).toEqual(share(after, eu));
    // The next reports include the diverted load, which must not change the shares.
    const told = { paris: over.paris, berlin: { load: 11 }, boston: { load: 6 } };
    const settled = RoutingTable.build(input(four(told), { epoch: 2 }), again);
    expect(share(settled, eu)).toEqual(share(after, eu));
    // Paris recovers and gets all its clients back.
    expect(share(RoutingTable.build(input(four(), { epoch: 3 }), settled), eu)).toEqual({
      paris: expect.closeTo(1),
    });
  });

  it('spreads the clients of a lost PoP evenly if all PoPs are full', () => {
    const full = four().map((p) => ({ ...p, load: 12 }));
    const before = RoutingTable.build(input(full));
    const lost = full.map((p) => (p.name === 'paris' ? { ...p, state: 'sick' as const } : p));
    const parts = share(RoutingTable.build(input(lost), before), eu);
    for (const name of ['berlin', 'boston', 'tokyo']) expect(parts[name], name).toBeCloseTo(1 / 3, 1);
  });

  it('diverts nothing if all PoPs are overloaded', () => {
    const table = RoutingTable.build(input(four().map((p) => ({ ...p, load: 15 }))));
    expect(share(table, eu)).toEqual({ paris: expect.closeTo(1) });
  });

  it('adjusts the shares only once per epoch', () => {
    const first = RoutingTable.build(input(four({ paris: { load: 15 } })));
    const again = RoutingTable.build(input(four({ paris: { load: 15 } })), first);
    expect(again.overflow).toEqual(first.overflow);
    const next = RoutingTable.build(input(four({ paris: { load: 15 } }), { epoch: 2 }), first);
    expect(next.overflow.keep.get('id-paris')).toBeLessThan(first.overflow.keep.get('id-paris')!);
  });

  it('diverts resource queries from an overloaded holder', () => {
    let table = RoutingTable.build(
      input(four({ berlin: { load: 15 } }), { holders: () => ['id-berlin' as PopId] }),
    );
    const kept = table.overflow.keep.get('id-berlin')!;
    let there = 0;
    for (let turn = 0; turn < 1000; turn += 1) {
      if (table.choose(eu, { site, key16: key }, turn)[0]!.name === 'berlin') there += 1;
    }
    expect(there / 1000).toBeCloseTo(kept, 1);
    table = RoutingTable.build(input(four({ berlin: { load: 5 } }), { epoch: 2 }), table);
    expect(table.overflow.keep.get('id-berlin')).toBe(1);
  });

  it('settles below capacity after a regional surge, although load reports lag by an epoch', () => {
    // Demand by region, in units of load. A PoP's load follows from its shares in the previous table.
    const demand: Record<string, number> = { eu: 26, us: 3, asia: 2 };
    let table = RoutingTable.build(input(four()));
    let reported = new Map<string, number>();
    const peaks: number[] = [];
    for (let epoch = 2; epoch < 60; epoch += 1) {
      const loads = new Map<string, number>();
      for (const at of [eu, us, asia]) {
        for (const [name, part] of Object.entries(share(table, at))) {
          loads.set(name, (loads.get(name) ?? 0) + part * demand[at]!);
        }
      }
      const pops = four().map((p) => ({ ...p, load: Math.min(15, Math.round(reported.get(p.name) ?? 0)) }));
      reported = loads;
      table = RoutingTable.build(input(pops, { epoch }), table);
      if (epoch >= 30) peaks.push(Math.max(...loads.values()));
    }
    expect(Math.max(...peaks)).toBeLessThan(15);
    expect(share(table, eu).paris).toBeGreaterThan(0.3);
  });
});
