import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { addressBytes, addressText, senderAddress } from '../../../node/platform/address.ts';
import { openGeoip } from '../../../node/platform/geoip.ts';
import { Geography, parseNetwork } from '../../../protocol/cluster/charter/geography.ts';
import type { RegionId } from '../../../protocol/core/ids.ts';
import { mmdb } from './mmdb.ts';

const region = (name: string) => name as RegionId;
const charter = {
  networks: [
    { cidr: '10.0.0.0/8', region: region('campus') },
    { cidr: '10.1.3.0/24', region: region('lab') },
    { cidr: '2001:db8::/32', region: region('campus') },
    { cidr: '2001:db8:5::/48', region: region('lab') },
    { cidr: '192.0.2.7', region: region('lab') },
  ],
  countries: { FR: region('eu'), US: region('us') },
  defaultRegion: region('world'),
};
const bytes = (text: string) => addressBytes(text)!;

describe('Geography', () => {
  const geography = new Geography(charter);
  const where = (text: string, prefix?: number) => geography.locate(bytes(text), prefix);

  it('chooses the network with the longest matching prefix', () => {
    expect(where('10.1.3.9').region).toBe('lab');
    expect(where('10.1.4.9').region).toBe('campus');
    expect(where('2001:db8:5::1').region).toBe('lab');
    expect(where('2001:db8:6::1').region).toBe('campus');
    expect(where('192.0.2.7').region).toBe('lab');
    expect(where('192.0.2.6')).toMatchObject({ region: 'world', by: 'default' });
  });

  it('returns a scope that contains no other network', () => {
    expect(where('10.1.3.9')).toEqual({ region: 'lab', scope: 24, by: 'network' });
    // 10.1.2.0/24 and 10.1.3.0/24 share 23 bits.
    expect(where('10.1.2.0', 24).scope).toBe(24);
    expect(where('10.200.0.0', 16).scope).toBe(9);
    expect(where('2001:db8:5::1').scope).toBe(48);
    expect(where('192.0.2.7').scope).toBe(32);
    expect(where('192.0.2.6').scope).toBe(32);
  });

  it('ignores address bits beyond the prefix length', () => {
    expect(where('10.1.3.9', 8).region).toBe('campus');
    expect(where('10.1.3.9', 8).scope).toBeGreaterThan(8);
    expect(where('10.1.3.9', 0).region).toBe('world');
  });

  it('returns scope 0 if no networks or countries are configured', () => {
    const plain = new Geography({ networks: [], countries: {}, defaultRegion: region('world') });
    expect(plain.locate(bytes('203.0.113.1'))).toEqual({ region: 'world', scope: 0, by: 'default' });
  });

  it('treats mapped addresses as IPv4', () => {
    expect(where('::ffff:10.1.3.9')).toEqual({ region: 'lab', scope: 96 + 24, by: 'network' });
    expect(geography.locateText('::ffff:10.1.3.9').region).toBe('lab');
    expect(where('64:ff9b::a01:309')).toEqual({ region: 'lab', scope: 96 + 24, by: 'network' });
    expect(senderAddress('::ffff:10.1.3.9')).toEqual(Uint8Array.of(10, 1, 3, 9));
  });

  it('returns the default region for an invalid address', () => {
    for (const text of ['', 'nonsense', '10.1.3', '10.1.3.9.1', '::g']) {
      expect(geography.locateText(text)).toMatchObject({ region: 'world', scope: 0 });
    }
    expect(geography.locateText('10.1.3.9').region).toBe('lab');
  });

  it('falls back to the country if no network matches', () => {
    const geo = new Geography(charter, (address) =>
      address[0] === 10 || address[0] === 81 ? { country: 'FR', prefixLength: 7 } : { prefixLength: 3 },
    );
    expect(geo.locate(bytes('81.2.69.142'))).toEqual({ region: 'eu', scope: 7, by: 'country' });
    expect(geo.locate(bytes('11.0.0.1'))).toMatchObject({ region: 'world', scope: 8, by: 'default' });
    expect(geo.locate(bytes('10.9.9.9'))).toMatchObject({ region: 'campus', by: 'network' });
    expect(
      new Geography(charter, () => ({ country: 'constructor', prefixLength: 1 })).locate(bytes('1.1.1.1')).by,
    ).toBe('default');
  });

  it('rejects invalid CIDR notation', () => {
    for (const cidr of [
      '',
      '10.0.0.0/33',
      '10.0.0/8',
      'x/8',
      '10.0.0.0/8/8',
      '2001:db8::/129',
      '10.0.0.0/-1',
      '1.2.3.4/ 8',
    ]) {
      expect(() => parseNetwork(cidr), cidr).toThrow(expect.objectContaining({ code: 'CONFIG_INVALID' }));
    }
  });
});

describe('IP addresses', () => {
  it('parses and prints valid addresses only', () => {
    for (const text of ['0.0.0.0', '255.255.255.255', '192.0.2.1'])
      expect(addressText(bytes(text))).toBe(text);
    expect(addressText(bytes('2001:db8::1'))).toBe('2001:db8:0:0:0:0:0:1');
    expect(bytes('fe80::1%eth0').length).toBe(16);
    for (const text of [
      '256.0.0.1',
      '1.2.3',
      '1.2.3.4.5',
      '1..2.3',
      '1.2.3.4.',
      'a.b.c.d',
      '1.2.3.4444444444',
      ':::',
    ]) {
      expect(addressBytes(text), text).toBeUndefined();
    }
  });
});

describe('Country database', () => {
  const dir = mkdtempSync(join(tmpdir(), 'presage-geoip-'));
  afterAll(() => rmSync(dir, { recursive: true }));

  it('returns the country and prefix length for IPv4 and IPv6', async () => {
    const path = join(dir, 'countries.mmdb');
    writeFileSync(
      path,
      mmdb([
        { network: '81.2.69.0/24', country: 'FR' },
        { network: '81.2.70.128/25', country: 'US' },
        { network: '2a01:e00::/24', country: 'FR' },
      ]),
    );
    const countryOf = await openGeoip(path);
    for (let round = 0; round < 2; round += 1) {
      expect(countryOf(bytes('81.2.69.142'))).toEqual({ country: 'FR', prefixLength: 24 });
      expect(countryOf(bytes('81.2.70.200'))).toEqual({ country: 'US', prefixLength: 25 });
      expect(countryOf(bytes('81.2.70.1'))).toEqual({ country: undefined, prefixLength: 25 });
      expect(countryOf(bytes('2a01:e0a::1'))).toEqual({ country: 'FR', prefixLength: 24 });
      expect(countryOf(bytes('9.9.9.9')).country).toBeUndefined();
    }
    const geography = new Geography({ ...charter, networks: [] }, countryOf);
    expect(geography.locate(bytes('81.2.69.142'), 24)).toEqual({ region: 'eu', scope: 24, by: 'country' });
    expect(geography.locate(bytes('81.2.70.200'), 24)).toMatchObject({ scope: 25 });
    expect(geography.locateText('2a01:e0a::1').region).toBe('eu');
  });

  it.each([{ country: 'FR' }, { country: 'France', country_code: 'FR' }])(
    'reads the record %j of IPinfo',
    async (country) => {
      const path = join(dir, 'ipinfo.mmdb');
      writeFileSync(path, mmdb([{ network: '81.0.0.0/8', country }]));
      expect((await openGeoip(path))(bytes('81.2.69.142')).country).toBe('FR');
    },
  );

  it('refuses a database without countries', async () => {
    const path = join(dir, 'asn.mmdb');
    writeFileSync(path, mmdb([{ network: '81.0.0.0/8', country: { asn: 'AS64496' } }]));
    await expect(openGeoip(path)).rejects.toThrow(/asn.mmdb .* has no countries/);
  });

  it('throws CONFIG_INVALID if the file is missing or corrupt', async () => {
    const path = join(dir, 'broken.mmdb');
    writeFileSync(path, 'not a database');
    await expect(openGeoip(path)).rejects.toMatchObject({ code: 'CONFIG_INVALID' });
    await expect(openGeoip(join(dir, 'missing'))).rejects.toMatchObject({ code: 'CONFIG_INVALID' });
  });
});
