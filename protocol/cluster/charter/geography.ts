import ipaddr from 'ipaddr.js';
import { PresageError } from '../../core/errors.ts';
import type { RegionId } from '../../core/ids.ts';
import { Trie } from '../../core/network-trie.ts';
import { isAddress, parseNetwork } from '../../core/networks.ts';
import type { Charter } from './charter.ts';
import { NETWORKS_MAX } from './size.ts';

export { parseNetwork };

/** The region of an address, and of which addresses around it. */
export interface Located {
  readonly region: RegionId;
  /**
   * Shortest prefix length for which every address has this region: the scope of RFC 7871. It takes smaller networks of
   * other regions into account, so that resolvers do not use a cached response for them.
   */
  readonly scope: number;
  readonly by: 'network' | 'country' | 'default';
}

/**
 * Looks up the country of an address of 4 or 16 bytes, as an ISO 3166 code, and the length of the prefix that decided
 * it.
 */
export type CountryLookup = (address: Uint8Array) => {
  readonly country?: string | undefined;
  readonly prefixLength: number;
};

const NO_COUNTRY = { country: undefined, prefixLength: 0 };

/** Maps client addresses to regions: by network (longest prefix first), by country, or the default region. */
export class Geography {
  readonly #countryOf: CountryLookup;
  #charter!: Pick<Charter, 'countries' | 'defaultRegion'>;
  #networks!: { readonly v4: Trie; readonly v6: Trie };
  /** The region of each network. The tries store indexes into this array. */
  #regions: RegionId[] = [];
  /** Cached results, so that `locate` does not allocate memory. */
  #located = new Map<RegionId, Located[]>();
  readonly #masked = { v4: new Uint8Array(4), v6: new Uint8Array(16) };

  /** Throws `CONFIG_INVALID` for an invalid network. */
  constructor(
    charter: Pick<Charter, 'networks' | 'countries' | 'defaultRegion'>,
    countryOf: CountryLookup = () => NO_COUNTRY,
  ) {
    this.#countryOf = countryOf;
    this.replace(charter);
  }

  /**
   * Replaces the charter. Ignores address bits after the prefix of a network. Throws `CONFIG_INVALID` for an invalid
   * network.
   */
  replace(charter: Pick<Charter, 'networks' | 'countries' | 'defaultRegion'>): void {
    if (charter.networks.length > NETWORKS_MAX) {
      throw new PresageError(
        'CONFIG_INVALID',
        `${charter.networks.length} networks, at most ${NETWORKS_MAX}`,
      );
    }
    const networks = { v4: new Trie(), v6: new Trie() };
    for (const [index, { cidr }] of charter.networks.entries()) {
      const { bytes, length } = parseNetwork(cidr);
      (bytes.length === 4 ? networks.v4 : networks.v6).add(bytes, length, index);
    }
    this.#charter = charter;
    this.#networks = networks;
    this.#regions = charter.networks.map(({ region }) => region);
    this.#located = new Map();
  }

  /**
   * `address` has 4 or 16 bytes in network order, of which the first `prefixLength` bits count, by default all.
   * IPv4-mapped IPv6 addresses are treated as IPv4, and their scope is 96 higher.
   */
  locate(address: Uint8Array, prefixLength = address.length * 8): Located {
    const { countries, defaultRegion } = this.#charter;
    if (address.length !== 4 && address.length !== 16) return this.#result('default', defaultRegion, 0);
    const prefix = address.length === 16 && prefixLength >= 96 && isMapped(address) ? 96 : 0;
    const family = address.length - prefix / 8 === 4 ? 'v4' : 'v6';
    const bytes = this.#masked[family];
    for (let i = 0; i < bytes.length; i += 1) {
      const byte = byteAt(address, prefix / 8 + i);
      const left = prefixLength - prefix - i * 8;
      bytes[i] = left <= 0 ? 0 : left >= 8 ? byte : byte & (0xff00 >> left);
    }
    const found = this.#networks[family].find(bytes);
    const number = Math.floor(found / 256);
    const depth = found - number * 256;
    const matched = number >= 0 ? this.#regions[number] : undefined;
    if (matched !== undefined) return this.#result('network', matched, depth + prefix);
    const { country, prefixLength: decided } = this.#countryOf(bytes);
    const region =
      country !== undefined && Object.hasOwn(countries, country) ? countries[country] : undefined;
    const scope = Math.min(Math.max(depth, decided), bytes.length * 8);
    const by = region ? 'country' : 'default';
    return this.#result(by, region ?? defaultRegion, scope === 0 ? 0 : scope + prefix);
  }

  /** The same for an address as text. Invalid text gets the default region with scope 0. */
  locateText(text: string): Located {
    if (!isAddress(text)) return this.#result('default', this.#charter.defaultRegion, 0);
    return this.locate(Uint8Array.from(ipaddr.parse(text).toByteArray()));
  }

  #result(by: Located['by'], region: RegionId, scope: number): Located {
    let known = this.#located.get(region);
    if (!known) {
      known = [];
      this.#located.set(region, known);
    }
    const slot = scope * 3 + (by === 'network' ? 0 : by === 'country' ? 1 : 2);
    known[slot] ??= { region, scope, by };
    return known[slot];
  }
}

const byteAt = (bytes: ArrayLike<number>, index: number) => bytes[index]!;

/** Whether 16 bytes are `::ffff:a.b.c.d`. */
function isMapped(address: Uint8Array): boolean {
  for (let i = 0; i < 10; i += 1) if (address[i] !== 0) return false;
  return address[10] === 0xff && address[11] === 0xff;
}
