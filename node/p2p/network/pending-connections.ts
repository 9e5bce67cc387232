import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { addressBytes, clientBytes } from '../../../protocol/core/networks.ts';

const MEMBER_HOSTS_MAX = 16_384;

/** Returns a key for the IPv4 address or the IPv6 /64 of a multiaddr, or '' if it has neither. */
function hostOf(multiaddr: string): string {
  const address = /\/ip[46]\/([^/]+)/.exec(multiaddr)?.[1] ?? '';
  return clientBytes(addressBytes(address)).slice(0, 8).join('.');
}

/** The hosts from which members are expected to connect. */
export class MemberHosts {
  readonly #hosts = new BoundedMap<string, true>(MEMBER_HOSTS_MAX);

  add(multiaddrs: readonly string[]): void {
    for (const multiaddr of multiaddrs) this.#hosts.set(hostOf(multiaddr), true);
  }

  has(multiaddr: string): boolean {
    return this.#hosts.has(hostOf(multiaddr));
  }
}

/**
 * Inbound connections whose peer is not authenticated yet. At the limit, the host with the most connections loses its
 * oldest one, so a flood displaces only itself. The hosts of members have a pool of their own, which protects them
 * against floods from many addresses.
 */
export class PendingConnections<Connection extends { readonly remoteAddr: { toString(): string } }> {
  readonly #poolSize: number;
  readonly #members: MemberHosts;
  /** The host of each connection, oldest first. */
  readonly #ofMembers = new Map<Connection, string>();
  readonly #ofOthers = new Map<Connection, string>();

  constructor(poolSize: number, members: MemberHosts) {
    this.#poolSize = poolSize;
    this.#members = members;
  }

  get size(): number {
    return this.#ofMembers.size + this.#ofOthers.size;
  }

  /** Adds a connection. Returns the one that it displaces, which the caller must close. */
  add(connection: Connection): Connection | undefined {
    const address = connection.remoteAddr.toString();
    const pool = this.#members.has(address) ? this.#ofMembers : this.#ofOthers;
    pool.set(connection, hostOf(address));
    if (pool.size <= this.#poolSize) return undefined;
    const byHost = [...Map.groupBy(pool.keys(), (one) => pool.get(one)).values()];
    const [displaced] = byHost.reduce((most, next) => (next.length > most.length ? next : most));
    if (displaced) pool.delete(displaced);
    return displaced;
  }

  delete(connection: Connection): void {
    this.#ofMembers.delete(connection);
    this.#ofOthers.delete(connection);
  }
}
