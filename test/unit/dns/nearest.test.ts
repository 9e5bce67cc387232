import { generateKeyPairSync } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { charterFromTable } from '../../../node/cluster/charter-toml.ts';
import { nameServersOf } from '../../../node/dns/zones/name-servers.ts';
import { bundledGeoip } from '../../../node/platform/geoip.ts';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import { countryWarnings } from '../../../protocol/cluster/charter/countries.ts';
import { draftOf, encodeCharter, openDraft } from '../../../protocol/cluster/charter/document.ts';
import { featuresOf } from '../../../protocol/cluster/charter/features.ts';
import { type CountryLookup, Geography } from '../../../protocol/cluster/charter/geography.ts';
import {
  type PlacedPop,
  type Position,
  roundTripsFrom,
} from '../../../protocol/cluster/charter/positions.ts';
import type { RegionId } from '../../../protocol/core/ids.ts';
import { GENESIS } from '../../sim/cluster/operator.ts';
import { createWorld, shop } from './world.ts';

const { privateKey } = generateKeyPairSync('ed25519');
const PLACES: Record<string, Position> = { eu: [50, 9], east: [41, -74], west: [37, -122], asia: [1, 104] };
const POPS = Object.entries(PLACES).map(
  ([name, position]): PlacedPop => ({ name, region: name as RegionId, position }),
);
const [JAPAN, BRAZIL] = ['126.0.0.1', '200.147.0.1'];
const bundled = bundledGeoip();

function signed(table: object = {}, previous?: Charter): Charter {
  const charter = charterFromTable(
    { regions: Object.keys(PLACES), ...table },
    'test',
    GENESIS,
    privateKey,
    previous,
  );
  return openDraft(draftOf(encodeCharter(charter, GENESIS, privateKey)));
}

function mapOf(charter: Charter, database?: CountryLookup): Geography {
  const geography = new Geography(charter, database, bundled);
  geography.place(POPS);
  return geography;
}
const regionsOf = (geography: Geography, ...addresses: string[]) =>
  addresses.map((one) => geography.locateText(one).region);

describe('The map of a new cluster', () => {
  it('needs no entry and no newer release', () => {
    expect(regionsOf(mapOf(signed()), JAPAN, BRAZIL, '2400:4050::1', '10.0.0.1')).toEqual([
      'asia',
      'east',
      'asia',
      'eu',
    ]);
    expect([featuresOf(signed()), signed().distances]).toEqual([[], {}]);
  });

  it('yields to typed countries and to a stated default', () => {
    expect(regionsOf(mapOf(signed({ countries: { JP: 'west' } })), JAPAN, BRAZIL)).toEqual(['west', 'east']);
    expect(regionsOf(mapOf(signed({ defaultRegion: 'eu' })), JAPAN)).toEqual(['eu']);
  });

  it('tells coasts apart by a database of cities, and asks the bundled one for the rest', () => {
    const cities: CountryLookup = ([first]) =>
      first === 1 ? { country: 'US', position: [34, -118], prefixLength: 8 } : { prefixLength: 8 };
    expect(regionsOf(mapOf(signed(), cities), '1.0.0.1', JAPAN)).toEqual(['west', 'asia']);
  });

  it('finds the nearest PoP for the countries of a region that has none', () => {
    const [south, region] = ['south', 'other'] as [RegionId, RegionId];
    const [singapore, newYork] = roundTripsFrom(
      { nearest: true, distances: {}, countries: { BR: south } },
      south,
      [
        { name: 'sin', region, position: [1, 104] },
        { name: 'nyc', region, position: [41, -74] },
      ],
    );
    expect(newYork).toBeLessThan(singapore!);
  });

  it('finds the next nearest PoP, behind those with a typed distance', () => {
    const order = (charter: Charter) => {
      const ms = roundTripsFrom(charter, 'west' as RegionId, POPS);
      return [...POPS.keys()].sort((a, b) => ms[a]! - ms[b]!).map((at) => POPS[at]!.name);
    };
    expect(order(signed())).toEqual(['west', 'east', 'eu', 'asia']);
    expect(order(signed({ distances: { west: { asia: 170 } } }))).toEqual(['west', 'asia', 'east', 'eu']);
  });
});

it('changes no route of an existing cluster until its charter opts in', () => {
  const old = signed({ nearest: false });
  const again = mapOf(signed({ version: 2 }, old));
  expect([regionsOf(again, JAPAN), again.inhabited().has('asia' as RegionId)]).toEqual([['eu'], false]);
  expect(regionsOf(mapOf(signed({ version: 3 }, signed({ version: 2, nearest: true }, old))), JAPAN)).toEqual(
    ['asia'],
  );
});

it('warns of continents among the countries', () => {
  const warnings = countryWarnings(signed({ countries: { DE: 'eu', EU: 'eu', NA: 'east', UK: 'eu' } }));
  expect(warnings).toEqual(['EU is no', 'Namibia', 'write GB'].map((part) => expect.stringContaining(part)));
});

describe('The name servers of a zone', () => {
  const member = (name: string, address: string, reported?: string[]) => ({
    certificate: {
      name,
      region: 'eu' as RegionId,
      addressesV4: [address],
      addressesV6: [],
      ports: { http: 80, https: 0, dns: 53 },
    },
    reported,
  });
  const answers = (otherServers: string[] | undefined, name: string, type: string) => {
    const servers = nameServersOf([
      member('fra1', '192.0.2.7', ['192.0.2.7']),
      member('ams1', '192.0.2.8', otherServers),
    ]);
    return createWorld({ zones: [{ name: 'cdn.example.', site: shop, servers }] })
      .ask(name, type)
      .answers?.map(({ data }) => data);
  };

  it('are the PoPs that answer on port 53, and other names keep resolving', () => {
    expect(answers([], 'cdn.example', 'NS')).toEqual(['fra1.ns.cdn.example']);
    expect(['fra1.ns', 'ams1.ns', 'ns1'].flatMap((name) => answers([], `${name}.cdn.example`, 'A'))).toEqual([
      '192.0.2.7',
      '192.0.2.8',
      '192.0.2.1',
    ]);
  });

  it('include a PoP that has been down since the start of this one', () => {
    expect(answers(undefined, 'cdn.example', 'NS')).toEqual(['ams1.ns.cdn.example', 'fra1.ns.cdn.example']);
  });
});
