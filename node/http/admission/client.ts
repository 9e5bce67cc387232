import { randomBytes } from 'node:crypto';
import { BlockList, isIP } from 'node:net';
import { parseNetwork } from '../../../protocol/cluster/charter/geography.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { hmacHex } from '../../../protocol/core/hmac.ts';
import type { RegionId } from '../../../protocol/core/ids.ts';
import type { CountryOf } from '../../../protocol/sites/conditions.ts';
import { addressText, isLocalhost, prefixOf, senderAddress } from '../../platform/address.ts';
import type { ClientSocket, HttpRequest } from '../messages/messages.ts';
import { forEachLine } from '../semantics/fields.ts';

/** Maximum number of memoized clients behind fronts. */
const FORWARDED_MAX = 16_384;
/** Maximum number of fronts in a row. */
const HOPS_MAX = 8;
/** An address with a port or in brackets, as some load balancers write it. */
const WITH_PORT = /^\[(.*)\](?::\d+)?$|^([\d.]+):\d+$/;

/** The sender of a request. */
export interface Client {
  /** For the origin, rules and the access log. Demand is counted without it. */
  readonly address: string;
  readonly region: RegionId;
  readonly countryOf?: CountryOf | undefined;
  /** Hash of the client network, a /24 or /48. */
  readonly prefixHash: string;
  /** Whether `http.trusted` contains the address. */
  readonly isFront: boolean;
  /** Whether the quotas of a client network do not apply, because the address may stand for all clients. */
  readonly isExempt: boolean;
}

/** Identifies clients: once per connection, or for each request of a trusted front. */
export class Clients {
  readonly countryOf: CountryOf | undefined;
  /** Another thread needs the same key to count a network under the same name. */
  readonly key: Uint8Array;
  readonly #connected = new WeakMap<object, Client>();
  readonly #forwarded = new BoundedMap<string, Client>(FORWARDED_MAX);
  readonly #regionOf: (address: string) => RegionId;
  readonly #trusted: BlockList | undefined;

  /**
   * @param trusted networks of fronts, in CIDR notation
   * @param key HMAC key for network prefixes
   */
  constructor(
    regionOf: (address: string) => RegionId,
    trusted: readonly string[],
    key: Uint8Array = randomBytes(32),
    countryOf?: CountryOf,
  ) {
    this.countryOf = countryOf;
    this.#regionOf = regionOf;
    this.key = Uint8Array.from(key);
    for (const { bytes, length } of trusted.map(parseNetwork)) {
      this.#trusted ??= new BlockList();
      this.#trusted.addSubnet(
        addressText(Uint8Array.from(bytes)),
        length,
        bytes.length === 4 ? 'ipv4' : 'ipv6',
      );
    }
  }

  isFront(address: string): boolean {
    return this.#trusted?.check(address, address.includes(':') ? 'ipv6' : 'ipv4') ?? false;
  }

  /** Returns the client that has caused a request. */
  of({ socket, rawHeaders }: HttpRequest): Client {
    return this.behind(this.ofConnection(socket), rawHeaders);
  }

  /** Returns the other end of a connection, which may be a front. */
  ofConnection(connection: ClientSocket): Client {
    const known = this.#connected.get(connection);
    if (known) return known;
    const address = connection.remoteAddress ?? '';
    const hop = this.#forwarded.get(address);
    const client = hop?.isFront ? hop : this.#identify(address);
    // Remember a front by its address, because it may open a connection for each request.
    if (client.isFront && !hop) this.#forwarded.set(address, client);
    this.#connected.set(connection, client);
    return client;
  }

  /** Returns a client whose connection is in another thread. */
  ofAddress(address: string): Client {
    return this.#ofHop(address) ?? this.#identify(address);
  }

  /** Returns the last address in X-Forwarded-For that a front has written, or `sender` if that is not a front. */
  behind(sender: Client, rawHeaders: readonly string[]): Client {
    if (!sender.isFront) return sender;
    let hops = '';
    forEachLine(rawHeaders, (name, value) => {
      if (name.toLowerCase() === 'x-forwarded-for') hops += `,${value}`;
    });
    let client = sender;
    for (const hop of hops.split(',').slice(-HOPS_MAX).reverse()) {
      const previous = client.isFront && this.#ofHop(hop.trim().replace(WITH_PORT, '$1$2'));
      if (!previous) break;
      client = previous;
    }
    return client;
  }

  #ofHop(text: string): Client | undefined {
    const known = this.#forwarded.get(text);
    if (known || text.includes('%') || isIP(text) === 0) return known;
    // Without the copy, the substring would keep the whole request head in memory.
    const client = this.#identify(Buffer.from(text).toString());
    this.#forwarded.set(client.address, client);
    return client;
  }

  #identify(address: string): Client {
    const isFront = this.isFront(address);
    return {
      address,
      region: this.#regionOf(address),
      countryOf: this.countryOf,
      prefixHash: hmacHex(this.key, prefixOf(address), 8),
      isFront,
      isExempt: isFront || isLocalhost(senderAddress(address)),
    };
  }
}
