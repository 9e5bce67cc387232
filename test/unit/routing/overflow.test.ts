import { describe, expect, it } from 'vitest';
import { readSite } from '../../../node/cluster/site-toml.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { type OverflowRequest, OverflowTargets } from '../../../protocol/routing/overflow.ts';
import type { RoutingReport } from '../../../protocol/routing/report.ts';
import { type RoutingPop, RoutingTable } from '../../../protocol/routing/table.ts';
import { Uplink } from '../../../protocol/routing/uplink.ts';
import { key16OfHost } from '../../../protocol/sites/label.ts';
import { overflowName } from '../../../protocol/sites/overflow-names.ts';
import { resourceHosts } from '../../../protocol/sites/resources.ts';
import { siteWarnings } from '../../../protocol/sites/warnings.ts';

const [site, region, ZONE, ADDRESS] = ['live' as SiteId, 'home' as RegionId, 'cdn.test', '192.0.2.1'];
const capacity = { requests: 1_000, bytes: 1e6 };
const REQUEST: OverflowRequest = { site, region, family: 'v4', isSecure: true, port: 8443, bytes: 100_000 };
const REPORT: RoutingReport = {
  ...{ at: 0, flows: [], capacity, isSaturated: false, position: undefined, nameServers: [], probed: [] },
  ...{ origins: [], announced: [], leaving: [], warmFor: [] },
  listeners: [[ADDRESS, 8443, true]],
  overflow: [[site, true]],
};
const carrying = (bytes: number): Partial<RoutingReport> => ({
  flows: [{ site, region, requests: 1, bytes }],
});

function siteOf(keys: object = {}): Site {
  const { accessKeys: _, ...read } = readSite({
    id: site,
    hosts: ['a.test', 'b.test'],
    origin: 'http://o.test',
    overflow: true,
    ...keys,
  });
  return { ...read, secret: new Uint8Array(32) };
}

function tableOf(near: Partial<RoutingPop> = {}): RoutingTable {
  const allow = ['full', 'near', 'far'];
  const pops = allow.map(
    (name): RoutingPop => ({
      ...{ id: name as PopId, name, region, capacity, state: 'up', reachable: true },
      addresses: { v4: [ADDRESS], v6: name === 'full' ? ['2001:db8::1'] : [] },
      ...(name === 'near' && near),
    }),
  );
  const distances = { [region]: { full: 5, near: 20, far: 300 } };
  const charter = { regions: [region], defaultRegion: region, distances, sites: [siteOf({ allow })] };
  return RoutingTable.build({ charter, pops, holders: () => undefined, demand: new Map() });
}

const targetsOf = (near: Partial<RoutingReport>): OverflowTargets =>
  new OverflowTargets((pop) => (pop === 'full' ? undefined : { ...REPORT, ...(pop === 'near' && near) }), 0);

describe('the target of a redirect', () => {
  it.each<[string, Partial<RoutingPop>, Partial<RoutingReport>]>([
    ['is not allowed the site', { name: 'other' }, {}],
    ['is dead', { reachable: false }, {}],
    ['is drained', { state: 'drain' }, {}],
    ['has lost the origin', { sickFor: [site] }, {}],
    ["lacks the client's address family", { addresses: { v4: [], v6: ['2001:db8::2'] } }, {}],
    ['is saturated', {}, { isSaturated: true }],
    ['is full', {}, carrying(800_000)],
    ['lacks the rule', {}, { overflow: [] }],
    ['lacks the certificate', {}, { overflow: [[site, false]] }],
    ['has another port', {}, { listeners: [[ADDRESS, 443, true]] }],
  ])('is no PoP that %s', (_, pop, report) => {
    expect(targetsOf(report).take(tableOf(pop), REQUEST, 0)).toBe('far');
  });

  it('is the nearest PoP as far as it has room, also once its report includes the redirects', () => {
    const [table, near] = [tableOf(), carrying(250_000)];
    const targets = targetsOf(near);
    const takenFrom = (start: number): number =>
      Array.from({ length: 100 }, (_, at) => targets.take(table, REQUEST, start + 100 * at)).filter(
        (pop) => pop === 'near',
      ).length;
    expect(takenFrom(0)).toBe(60);
    targets.measure(10_000);
    Object.assign(near, carrying(850_000));
    expect(takenFrom(10_000)).toBe(50);
  });
});

describe('the name of a redirect', () => {
  const nameOf = (pop: string, host = 'b.test'): string => overflowName(pop as PopId, host, ZONE);

  it('leads to its PoP alone while that is available', () => {
    const pick = (table: RoutingTable, pop: string, family: 'v4' | 'v6' = 'v4') =>
      table.pops[table.pick(region, site, key16OfHost(nameOf(pop), ZONE), family, 0)]?.id;
    expect(pick(tableOf(), 'far')).toBe('far');
    expect(pick(tableOf(), 'far', 'v6')).toBeUndefined();
    expect(pick(tableOf({ reachable: false }), 'near')).toBe('full');
    expect(pick(tableOf({ name: 'other' }), 'near')).toBe('full');
  });

  it('stands for its host and port, and for no other', () => {
    const hostOf = resourceHosts(() => ({ sites: [siteOf({ zone: ZONE })] }), { get: () => undefined });
    expect(hostOf(`${nameOf('far')}:8443`)).toBe('b.test:8443');
    expect(hostOf(nameOf('far', 'c.test'))).toBeUndefined();
  });
});

it('warns of what keeps overflow from working', () => {
  const warned = (keys: object): string => siteWarnings([siteOf(keys)]).join();
  expect(warned({ zone: ZONE })).toBe('');
  expect(warned({})).toContain('needs a `zone`');
  expect(warned({ zone: ZONE, certificate: 'auto' })).toContain('"*.r.cdn.test"');
  expect(warned({ zone: ZONE, cors: { origins: ['https://a.test'] } })).toContain('cors.origins');
});

describe('the uplink', () => {
  /** Returns a link of 1 MB/s that has carried so much other traffic per second until time 0. */
  function linkWith(sentBytes: number, isStated = true): Uplink {
    const link = new Uplink();
    for (let now = -20_000; now <= 0; now += 1_000)
      link.sample({ stated: isStated ? 1e6 : undefined, speed: 1e6, sentBytes }, now);
    return link;
  }

  it('paces other sites only for large responses on a busy link of stated bandwidth', () => {
    expect(linkWith(900_000).paces(100_000)).toBe(true);
    expect(linkWith(900_000).paces(50_000)).toBe(false);
    expect(linkWith(300_000).paces(100_000)).toBe(false);
    expect(linkWith(900_000, false).paces(100_000)).toBe(false);
    expect(new Uplink().paces(100_000, true)).toBe(false);
  });

  it.each([
    [0, 950_000],
    [200_000, 750_000],
    [1e6, 500_000],
  ])('beside %i bytes a second, gives all threads together %i', (other, left) => {
    const link = linkWith(other);
    expect(new Uplink(link.memory, -500).book(left, 500)).toBe(0);
    expect(link.book(1, 0)).toBeCloseTo(990, 0);
  });

  it.each([
    [700, false],
    [900, true],
  ])('at %i kB/s is full: %s, but not a second later', (rate, isFull) => {
    const link = linkWith(0);
    for (let now = 0; now < 60_000; now += 20) link.book(20 * rate, now);
    expect([link.isFull(60_000), link.isFull(61_000)]).toEqual([isFull, false]);
  });
});
