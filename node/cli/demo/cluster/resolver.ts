import { createSocket, type Socket } from 'node:dgram';
import * as dnsPacket from 'dns-packet';
import { attempt } from '../../../../protocol/core/attempt.ts';
import { PresageError } from '../../../../protocol/core/errors.ts';

export interface NameServer {
  readonly address: string;
  readonly port: number;
}

/** Time after which the next name server is tried, ms. */
const TIMEOUT_MS = 400;
/** The same in a second round, because a busy machine delays all name servers together. */
const RETRY_MS = 3_000;
/** Upper limit of the TTL, real ms. It is short because the demo's demand clock runs fast. */
const MAX_TTL_MS = 2_000;
/** How long a name server is tried last after a failure, ms. */
const BACKOFF_MS = 3_000;
const CLIENT_PREFIX_BITS = 24;

interface Pending {
  readonly resolve: (packet: dnsPacket.DecodedPacket) => void;
  readonly timer: NodeJS.Timeout;
}

/**
 * The recursive resolver of one region. Queries the cluster's name servers with EDNS Client Subnet (RFC 7871), and
 * caches each response for the network that its scope covers.
 */
export class DemoResolver {
  readonly #servers: readonly NameServer[];
  readonly #backoffUntil = new Map<NameServer, number>();
  readonly #cache = new Map<string, { addresses: readonly string[]; until: number }>();
  /** Latest scope prefix length by name. It determines the cache key. */
  readonly #scopes = new Map<string, number>();
  readonly #pending = new Map<number, Pending>();
  readonly #inFlight = new Map<string, Promise<readonly string[]>>();
  #socket: Socket | undefined;
  #id = 0;

  /** `servers` is in order of preference. */
  constructor(servers: readonly NameServer[]) {
    this.#servers = servers;
  }

  async open(): Promise<void> {
    const socket = createSocket('udp4');
    socket.on('message', (message) => this.#receive(message));
    // Some systems report ICMP "unreachable" as a socket error. The query timeout handles that case.
    socket.on('error', () => undefined);
    await new Promise<void>((resolve) => socket.bind(0, '127.0.0.1', resolve));
    this.#socket = socket;
  }

  /** Returns the IPv4 addresses of `name` for a client. Throws `PEER_TIMEOUT` if no server returns any. */
  async resolve(name: string, client: string): Promise<readonly string[]> {
    const key = cacheKey(name, client, this.#scopes.get(name) ?? CLIENT_PREFIX_BITS);
    const kept = this.#cache.get(key);
    if (kept !== undefined && kept.until > Date.now()) return kept.addresses;
    return this.#inFlight.getOrInsertComputed(key, () =>
      this.#query(name, client).finally(() => this.#inFlight.delete(key)),
    );
  }

  /** Clears the cache. */
  forget(): void {
    this.#cache.clear();
  }

  close(): void {
    for (const pending of this.#pending.values()) clearTimeout(pending.timer);
    this.#pending.clear();
    this.#socket?.close();
    this.#socket = undefined;
  }

  async #query(name: string, client: string, timeoutMs = TIMEOUT_MS): Promise<readonly string[]> {
    const now = Date.now();
    const failedRecently = (server: NameServer) => (this.#backoffUntil.get(server) ?? 0) > now;
    const order = [...this.#servers].sort((a, b) => Number(failedRecently(a)) - Number(failedRecently(b)));
    for (const server of order) {
      const reply = await this.#request(server, name, client, timeoutMs);
      const addresses = (reply?.answers ?? []).flatMap((answer) =>
        answer.type === 'A' ? [{ address: answer.data, ttl: answer.ttl ?? 0 }] : [],
      );
      if (reply === undefined || addresses.length === 0) {
        this.#backoffUntil.set(server, now + BACKOFF_MS);
        continue;
      }
      const scope = scopeOf(reply);
      if (scope !== undefined) this.#scopes.set(name, scope);
      const key = cacheKey(name, client, scope ?? CLIENT_PREFIX_BITS);
      const ttlMs = Math.min(MAX_TTL_MS, ...addresses.map(({ ttl }) => ttl * 1000));
      const list = addresses.map(({ address }) => address);
      this.#cache.set(key, { addresses: list, until: Date.now() + ttlMs });
      return list;
    }
    if (timeoutMs < RETRY_MS) return this.#query(name, client, RETRY_MS);
    throw new PresageError('PEER_TIMEOUT', `no name server returned an address for ${name}`);
  }

  #request(
    server: NameServer,
    name: string,
    client: string,
    timeoutMs: number,
  ): Promise<dnsPacket.DecodedPacket | undefined> {
    const socket = this.#socket;
    if (socket === undefined) return Promise.resolve(undefined);
    this.#id = (this.#id + 1) & 0xffff;
    const id = this.#id;
    const packet = dnsPacket.encode({
      type: 'query',
      id,
      flags: 0,
      questions: [{ type: 'A', class: 'IN', name }],
      additionals: [
        {
          type: 'OPT',
          name: '.',
          udpPayloadSize: 1232,
          extendedRcode: 0,
          ednsVersion: 0,
          flags: 0,
          flag_do: false,
          options: [
            {
              code: 8,
              type: 'CLIENT_SUBNET',
              family: 1,
              sourcePrefixLength: CLIENT_PREFIX_BITS,
              ip: network(client, CLIENT_PREFIX_BITS),
            },
          ],
        },
      ],
    });
    return new Promise((resolve) => {
      const timer = setTimeout(() => {
        this.#pending.delete(id);
        resolve(undefined);
      }, timeoutMs);
      this.#pending.set(id, { resolve, timer });
      socket.send(packet, server.port, server.address);
    });
  }

  #receive(message: Buffer): void {
    const packet = attempt(() => dnsPacket.decode(message));
    if (!packet) return;
    const pending = this.#pending.get(packet.id ?? -1);
    if (pending === undefined || packet.type !== 'response') return;
    this.#pending.delete(packet.id ?? -1);
    clearTimeout(pending.timer);
    pending.resolve(packet);
  }
}

/** Returns the scope prefix length of the client subnet option, if there is one. */
function scopeOf(packet: dnsPacket.DecodedPacket): number | undefined {
  for (const additional of packet.additionals ?? []) {
    if (additional.type !== 'OPT') continue;
    for (const option of additional.options as readonly dnsPacket.PacketOpt[]) {
      if (Number(option.code) === 8 && 'scopePrefixLength' in option) return Number(option.scopePrefixLength);
    }
  }
  return undefined;
}

/** Masks an IPv4 address to its first `bits` bits. */
export function network(address: string, bits: number): string {
  return address
    .split('.')
    .map((part, i) => Number(part) & (0xff << (8 - Math.max(0, Math.min(8, bits - 8 * i)))) & 0xff)
    .join('.');
}

const cacheKey = (name: string, client: string, bits: number): string =>
  `${name} ${network(client, bits)}/${bits}`;
