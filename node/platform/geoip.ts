import maxmind, { type CountryResponse } from 'maxmind';
import { BoundedMap } from '../../protocol/bounded-map.ts';
import type { CountryLookup } from '../../protocol/charter/geography.ts';
import { PresageError } from '../../protocol/errors.ts';
import { addressText } from './address.ts';

/** Maximum number of cached prefixes, which take about 8 MB. */
const REMEMBERED = 65_536;

/**
 * Opens a country database in MaxMind's format, such as GeoLite2 or DB-IP. Caches results by /24 and /48 if the record
 * covers the whole prefix. Throws `CONFIG_INVALID` if the file cannot be read.
 */
export async function openGeoip(path: string): Promise<CountryLookup> {
  const reader = await maxmind.open<CountryResponse>(path).catch((error: unknown) => {
    throw new PresageError('CONFIG_INVALID', `geo.database: cannot read ${path}`, { path }, error);
  });
  const v4Only = reader.metadata.ipVersion === 4;
  const remembered = new BoundedMap<number, ReturnType<CountryLookup>>(REMEMBERED);
  return (address) => {
    if (v4Only && address.length === 16) return NOWHERE;
    const prefixBytes = address.length === 4 ? 3 : 6;
    // The leading 1 keeps the keys of IPv4 and IPv6 apart.
    const key = address.reduce((sum, byte, at) => (at < prefixBytes ? sum * 256 + byte : sum), 1);
    const known = remembered.get(key);
    if (known) return known;
    let found = NOWHERE;
    try {
      const [record, prefixLength] = reader.getWithPrefixLength(addressText(address));
      found = { country: record?.country?.iso_code ?? record?.registered_country?.iso_code, prefixLength };
    } catch {
      // The record is damaged. Without a country, the address belongs to the default region.
      found = { prefixLength: address.length * 8 };
    }
    if (found.prefixLength <= prefixBytes * 8) remembered.set(key, found);
    return found;
  };
}

const NOWHERE: ReturnType<CountryLookup> = { prefixLength: 0 };
