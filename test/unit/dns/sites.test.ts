import { describe, expect, it } from 'vitest';
import { sitesInZones, strayPopsOf } from '../../../node/dns/zones/sites.ts';
import { zonesOfCharter } from '../../../node/dns/zones/zone.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';

const siteOf = (id: string, host: string, zone?: string, allow = ['*']): Site =>
  ({ id: id as SiteId, hosts: [host], allow, ...(zone && { zone }) }) as Partial<Site> as Site;

describe('The zones of the PoPs', () => {
  it.each<[string, Site[], string[], string[]]>([
    ['no site without a zone', [siteOf('a', 'a.test')], [], []],
    ['no catch-all site without a zone', [siteOf('a', '*')], [], []],
    ['a catch-all site in a configured zone', [siteOf('a', '*')], ['cdn.test'], ['a']],
    [
      'only the sites in a configured zone',
      [siteOf('a', 'a.test'), siteOf('b', 'ba.test')],
      ['A.test.'],
      ['a'],
    ],
    [
      'a site with a zone, and one with a host in it',
      [siteOf('a', 'a.test', 'cdn.test'), siteOf('b', 'b.cdn.test'), siteOf('c', 'c.test')],
      [],
      ['a', 'b'],
    ],
  ])('route %s', (_, sites, configured, routed) => {
    const zones = zonesOfCharter(
      { sites },
      configured.map((name) => ({ name })),
    );
    expect([...sitesInZones(sites, zones)]).toEqual(routed);
  });

  it.each<[string, Site, string[]]>([
    ['a narrower `allow`', siteOf('b', 'b.test', 'CDN.test.', ['one']), ['two']],
    ['another `allow`', siteOf('b', 'cdn.test', 'cdn.test', ['three']), ['one', 'two']],
    ['a wider `allow`', siteOf('b', 'b.test', 'cdn.test'), []],
    ['a zone of its own', siteOf('b', 'b.test', 'b.cdn.test', ['one']), []],
    ['its hosts within the zone', siteOf('b', 'b.cdn.test', 'cdn.test', ['one']), []],
  ])('lead the clients of a second site with %s astray as expected', (_, second, expected) => {
    const sites = [siteOf('a', 'a.test', 'cdn.test', ['one', 'two']), second];
    const stray = strayPopsOf(sites, zonesOfCharter({ sites }), ['one', 'two', 'three']);
    expect([...stray].flatMap(({ pops }) => pops)).toEqual(expected);
  });
});
