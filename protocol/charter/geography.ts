import ipaddr from 'ipaddr.js';
import { PresageError } from '../errors.ts';
import type { RegionId } from '../ids.ts';
import { isAddress, parseNetwork } from '../networks.ts';
import type { Charter } from './charter.ts';

export { parseNetwork };

/** Maximum number of networks in a charter. Each takes up to 128 nodes of 12 bytes. */
const MAX_NETWORKS = 100_000;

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
    if (charter.networks.length > MAX_NETWORKS) {
      throw new PresageError(
        'CONFIG_INVALID',
        `${charter.networks.length} networks, at most ${MAX_NETWORKS}`,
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

/** A binary trie in flat arrays, so that lookups do not allocate memory. */
class Trie {
  #children = new Int32Array(2 * 1024);
  #values = new Int32Array(1024).fill(-1);
  #nodes = 1;

  add(bytes: ArrayLike<number>, length: number, value: number): void {
    let node = 0;
    for (let depth = 0; depth < length; depth += 1) {
      const slot = node * 2 + bitAt(bytes, depth);
      // `#grow` may replace `#children`, so it must run before the assignment below evaluates its target.
      node = this.#children[slot] || this.#grow();
      this.#children[slot] = node;
    }
    this.#values[node] = value;
  }

  #grow(): number {
    if (this.#nodes === this.#values.length) {
      const children = new Int32Array(this.#children.length * 2);
      children.set(this.#children);
      const values = new Int32Array(this.#values.length * 2).fill(-1);
      values.set(this.#values);
      this.#children = children;
      this.#values = values;
    }
    this.#nodes += 1;
    return this.#nodes - 1;
  }

  /**
   * Returns value × 256 + depth: the value of the longest match, −1 for none, and the depth at which the search ended.
   */
  find(bytes: Uint8Array): number {
    let node = 0;
    let value = intAt(this.#values, 0);
    const bits = bytes.length * 8;
    let depth = 0;
    for (; depth < bits; depth += 1) {
      const left = intAt(this.#children, node * 2);
      const right = intAt(this.#children, node * 2 + 1);
      if (left === 0 && right === 0) break;
      node = bitAt(bytes, depth) === 0 ? left : right;
      if (node === 0) {
        depth += 1;
        break;
      }
      if (this.#values[node] !== -1) value = intAt(this.#values, node);
    }
    return value * 256 + depth;
  }
}

const intAt = (values: Int32Array, index: number) => values[index]!;
const byteAt = (bytes: ArrayLike<number>, index: number) => bytes[index]!;
const bitAt = (bytes: ArrayLike<number>, bit: number) => (byteAt(bytes, bit >> 3) >> (7 - (bit & 7))) & 1;

/** Whether 16 bytes are `::ffff:a.b.c.d`. */
function isMapped(address: Uint8Array): boolean {
  for (let i = 0; i < 10; i += 1) if (address[i] !== 0) return false;
  return address[10] === 0xff && address[11] === 0xff;
}
