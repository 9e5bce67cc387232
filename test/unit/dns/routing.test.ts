import { describe, expect, it } from 'vitest';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { mergeFlows } from '../../../protocol/demand/flows.ts';
import { ASSUMED_CAPACITY } from '../../../protocol/routing/load-meter.ts';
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
    capacity: ASSUMED_CAPACITY,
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
    demand: new Map(),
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
    expect(chosen(table, eu, { site: other })).toEqual(['paris']);
    expect(chosen(table, eu, { site: other, key16: key })).toEqual(['paris']);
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

  it('names a second PoP if the site wants one, and one is near', () => {
    const base = input(four());
    const table = RoutingTable.build({
      ...base,
      charter: { ...base.charter, sites: [{ ...siteOf(site, ['*']), dnsPops: 2 }] },
    });
    expect([table.standby(eu, site, 'v4', 0), table.standby(asia, site, 'v4', 3)]).toEqual([1, -1]);
    expect(RoutingTable.build(base).standby(eu, site, 'v4', 0)).toBe(-1);
  });

  it('avoids a PoP only for the site for which it is sick', () => {
    const table = RoutingTable.build(input(four({ paris: { sickFor: [site] } })));
    expect([chosen(table, eu)[0], chosen(table, eu, { site: other })[0]]).toEqual(['berlin', 'paris']);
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

describe('RoutingTable: shares', () => {
  const capacity = { requests: 100, bytes: 1e6 };
  const build = (
    requests: Record<string, number>,
    over: Record<string, Partial<RoutingPop>> = {},
    size = 0,
  ) => {
    const flows = Object.entries(requests).map(([at, rate]) => ({
      site,
      region: region(at),
      requests: rate,
      bytes: rate * size,
    }));
    const pops = four(over).map((one) => ({ ...one, capacity }));
    return RoutingTable.build(
      input(pops, { demand: mergeFlows(flows), holders: () => ['id-paris' as PopId] }),
    );
  };
  /** Percent of the responses by PoP. Clients ask for both families, so only every second turn counts. */
  const share = (table: RoutingTable, at: RegionId, key16?: Key16) => {
    const picked = Array.from(
      { length: 4_000 },
      (_, turn) => table.pops[table.pick(at, site, key16, 'v4', 2 * turn)]!.name,
    );
    return Object.fromEntries(
      [...Map.groupBy(picked, String)].map(([name, all]) => [name, Math.round(all.length / 40)]),
    );
  };

  it('fills the nearest PoPs to three quarters, in requests or bytes, after their own clients', () => {
    expect(share(build({ eu: 70 }), eu)).toEqual({ paris: 100 });
    expect(share(build({ eu: 10 }, {}, 1e5), eu)).toEqual({ paris: 75, berlin: 25 });
    const table = build({ eu: 250, us: 25 });
    expect(share(table, eu)).toEqual({ paris: 30, berlin: 30, boston: 20, tokyo: 20 });
    expect(share(table, us)).toEqual({ boston: 100 });
  });

  it('gives the clients of a lost PoP only the room that is left', () => {
    const table = build({ eu: 50, us: 50 }, { boston: { reachable: false } });
    expect([share(table, eu), share(table, us)]).toEqual([{ paris: 100 }, { paris: 50, berlin: 50 }]);
  });

  it('spreads more than all can serve evenly, but lets full PoPs swap no clients', () => {
    expect(share(build({ eu: 1e6 }), eu)).toEqual({ paris: 25, berlin: 25, boston: 25, tokyo: 25 });
    expect(share(build({ eu: 90, us: 90, asia: 90 }, { berlin: { state: 'drain' } }), eu)).toEqual({
      paris: 100,
    });
  });

  it('diverts resource queries from a full holder', () => {
    expect(share(build({ eu: 150 }), eu, key)).toEqual({ paris: 50, berlin: 50 });
  });
});
