import { createHmac, createSecretKey, type KeyObject, randomBytes } from 'node:crypto';
import type { Http2Session } from 'node:http2';
import type { Socket } from 'node:net';
import type { RegionId } from '../../../protocol/ids.ts';
import { prefixOf } from '../../platform/address.ts';
import type { HttpRequest } from '../connections/messages.ts';

/** The client of a connection: its region and a hash of its network prefix. The address never leaves the PoP. */
export interface Client {
  readonly address: string;
  readonly region: RegionId;
  readonly prefixHash: string;
}

/** Identifies the client once per connection. */
export class Clients {
  readonly #key: KeyObject;
  readonly #known = new WeakMap<object, Client>();
  readonly #regionOf: (address: string) => RegionId;

  /** @param key HMAC key for network prefixes */
  constructor(regionOf: (address: string) => RegionId, key: Uint8Array = randomBytes(32)) {
    this.#regionOf = regionOf;
    this.#key = createSecretKey(key);
  }

  of(message: HttpRequest): Client {
    // Over HTTP/2, each request has its own proxy for the socket, so the session identifies the connection.
    return this.ofConnection(message.stream?.session ?? message.socket);
  }

  ofConnection(connection: Socket | Http2Session): Client {
    const known = this.#known.get(connection);
    if (known) return known;
    const socket = 'socket' in connection ? connection.socket : connection;
    const address = socket.remoteAddress ?? '';
    const client = { address, region: this.#regionOf(address), prefixHash: this.#hash(prefixOf(address)) };
    this.#known.set(connection, client);
    return client;
  }

  #hash(prefix: string): string {
    return createHmac('sha256', this.#key).update(prefix).digest('hex').slice(0, 16);
  }
}
