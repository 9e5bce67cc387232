import ipaddr from 'ipaddr.js';
import { PresageError } from '../../core/errors.ts';
import type { RegionId } from '../../core/ids.ts';
import { Trie } from '../../core/network-trie.ts';
import {
  addressBytes,
  carriesIpv4,
  clientBytes,
  isAddress,
  MAPPED_BITS,
  parseNetwork,
} from '../../core/networks.ts';
import type { Charter } from './charter.ts';
import { COUNTRY_POSITIONS } from './countries.ts';
import { kilometers, type PlacedPop, type Position } from './positions.ts';
import { NETWORKS_MAX } from './size.ts';

export { parseNetwork };

/** What can decide the region of a client, in the order of precedence. */
export const CLUES = ['network', 'country', 'position', 'default'] as const;

/** The region of an address, and of which addresses around it. */
export interface Located {
  readonly region: RegionId;
  /**
   * Shortest prefix length for which every address has this region: the scope of RFC 7871. It takes smaller networks of
   * other regions into account, so that resolvers do not use a cached response for them.
   */
  readonly scope: number;
  readonly by: (typeof CLUES)[number];
}

/**
 * Looks up the country of an address of 4 or 16 bytes, as an ISO 3166 code, and the length of the prefix that decided
 * it.
 */
export type CountryLookup = (address: Uint8Array) => {
  readonly country?: string | undefined;
  /** Only a database of cities has it. */
  readonly position?: Position | undefined;
  readonly prefixLength: number;
};

const NO_COUNTRY = { country: undefined, prefixLength: 0 };

export type ClientMap = Pick<Charter, 'networks' | 'countries' | 'defaultRegion' | 'nearest'>;

/**
 * Maps client addresses to regions: by network (longest prefix first), by country, by the nearest PoP, or the default
 * region.
 */
export class Geography {
  /** `geo.database` */
  database: CountryLookup | undefined;
  readonly #bundled: CountryLookup | undefined;
  #charter!: ClientMap;
  #hasCountries = false;
  #places: readonly { readonly region: RegionId; readonly position: Position }[] = [];
  /** The nearest region of each square of one degree. */
  readonly #nearest = new Map<number, RegionId | undefined>();
  #networks!: { readonly v4: Trie; readonly v6: Trie };
  /** The region of each network. The tries store indexes into this array. */
  #regions: RegionId[] = [];
  /** Cached results, so that `locate` does not allocate memory. */
  #located = new Map<RegionId, Located[]>();
  readonly #masked = { v4: new Uint8Array(4), v6: new Uint8Array(16) };

  /** With `nearest`, `bundled` locates what `database` does not. Throws `CONFIG_INVALID` for an invalid network. */
  constructor(charter: ClientMap, database?: CountryLookup, bundled?: CountryLookup) {
    this.database = database;
    this.#bundled = bundled;
    this.replace(charter);
  }

  /**
   * Replaces the charter. Ignores address bits after the prefix of a network. Throws `CONFIG_INVALID` for an invalid
   * network.
   */
  replace(charter: ClientMap): void {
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
    this.#hasCountries = Object.keys(charter.countries).length > 0;
    this.#networks = networks;
    this.#regions = charter.networks.map(({ region }) => region);
    this.#located = new Map();
  }

  /** Sets where the PoPs are. Unhealthy ones count too, so that a client's region does not depend on health. */
  place(pops: readonly PlacedPop[]): void {
    const places = pops
      .flatMap(({ region, position }) => (position ? [{ region, position }] : []))
      .sort((a, b) => (a.region < b.region ? -1 : 1));
    if (JSON.stringify(places) === JSON.stringify(this.#places)) return;
    this.#places = places;
    this.#nearest.clear();
  }

  /** Returns what the databases know of an address. */
  describe(text: string): Omit<ReturnType<CountryLookup>, 'prefixLength'> {
    if (!isAddress(text)) return {};
    const address = ipaddr.fromByteArray([...clientBytes(addressBytes(text))]);
    const { country, position } = this.#lookUp(
      Uint8Array.from(address.toByteArray()),
      address.range() === 'unicast',
    );
    return { country, position: position ?? COUNTRY_POSITIONS.get(country ?? '') };
  }

  /** Returns the regions to which some client can belong. */
  inhabited(): Set<RegionId | undefined> {
    const { networks, countries, defaultRegion, nearest } = this.#charter;
    const untyped = [...COUNTRY_POSITIONS].flatMap(([code, position]) =>
      code in countries ? [] : [position],
    );
    const cities = this.database ? this.#places.map(({ position }) => position) : [];
    return new Set([
      defaultRegion,
      ...networks.map(({ region }) => region),
      ...(nearest || this.database ? Object.values(countries) : []),
      ...[...untyped, ...cities].map((position) => this.#nearestTo(position)),
    ]);
  }

  /**
   * `address` has 4 or 16 bytes in network order, of which the first `prefixLength` bits count, by default all.
   * An IPv6 address that carries an IPv4 one is treated as that, with a scope that is 96 higher, unless the charter names it.
   */
  locate(address: Uint8Array, prefixLength = address.length * 8): Located {
    const { countries, defaultRegion } = this.#charter;
    if (address.length !== 4 && address.length !== 16) return this.#result('default', defaultRegion, 0);
    const prefix =
      prefixLength >= MAPPED_BITS && carriesIpv4(address) && !this.#namesCarrier(address) ? MAPPED_BITS : 0;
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
    const {
      country,
      position,
      prefixLength: decided,
    } = this.#lookUp(bytes, this.#hasCountries || this.#places.length > 1);
    const typed = country !== undefined && Object.hasOwn(countries, country) ? countries[country] : undefined;
    const scope = Math.min(Math.max(depth, decided), bytes.length * 8);
    const region = typed ?? this.#nearestTo(position ?? COUNTRY_POSITIONS.get(country ?? ''));
    const by = typed ? 'country' : region ? 'position' : 'default';
    return this.#result(by, region ?? defaultRegion, scope === 0 ? 0 : scope + prefix);
  }

  /** Whether a network of the charter lies within the prefix of an address that carries an IPv4 one, and contains it. */
  #namesCarrier(address: Uint8Array): boolean {
    const found = this.#networks.v6.find(address);
    return found >= 0 && found % 256 >= MAPPED_BITS;
  }

  /** The same for an address as text. Invalid text gets the default region with scope 0. */
  locateText(text: string): Located {
    if (!isAddress(text)) return this.#result('default', this.#charter.defaultRegion, 0);
    return this.locate(Uint8Array.from(ipaddr.parse(text).toByteArray()));
  }

  /** The bundled database takes memory once it is used, so it is asked only if that `isUseful`. */
  #lookUp(address: Uint8Array, isUseful: boolean): ReturnType<CountryLookup> {
    const found: ReturnType<CountryLookup> = this.database?.(address) ?? NO_COUNTRY;
    if (found.country || found.position || !isUseful || !this.#charter.nearest || !this.#bundled)
      return found;
    const other = this.#bundled(address);
    return other.prefixLength < found.prefixLength ? { ...other, prefixLength: found.prefixLength } : other;
  }

  #nearestTo(position: Position | undefined): RegionId | undefined {
    if (!position || !this.#charter.nearest) return undefined;
    const north = Math.round(position[0]);
    const east = Math.round(position[1]);
    const square = 1_000 * north + east;
    if (!this.#nearest.has(square)) {
      const distances = this.#places.map((place) => kilometers(place.position, [north, east]));
      this.#nearest.set(square, this.#places[distances.indexOf(Math.min(...distances))]?.region);
    }
    return this.#nearest.get(square);
  }

  #result(by: Located['by'], region: RegionId, scope: number): Located {
    const known = this.#located.getOrInsertComputed(region, () => []);
    const slot = scope * CLUES.length + CLUES.indexOf(by);
    known[slot] ??= { region, scope, by };
    return known[slot];
  }
}

const byteAt = (bytes: ArrayLike<number>, index: number) => bytes[index]!;
