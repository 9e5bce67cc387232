import type { Socket } from 'node:net';
import { declareLimit, type Limit, type Metrics } from '../../../protocol/core/ports/metrics.ts';
import { prefixOf } from '../../platform/address.ts';
import type { Memory } from '../../platform/memory.ts';
import { type SharedCounts, UNSHARED } from '../../platform/shared-counts.ts';

/** One client gets at most an eighth of all connections. */
const CLIENT_SHARE = 1 / 8;
/** Connections that are accepted however short memory is. */
const GUARANTEED = 256;
/** A busy connection is closed only for a client that will have less than half as many. */
const BUSY_FACTOR = 2;

export interface ConnectionsDeps {
  readonly metrics: Metrics;
  readonly memory?: Pick<Memory, 'spareBytes' | 'limit'> | undefined;
  readonly shared?: SharedCounts;
  /** Whether an address is a trusted front, which may use all connections. */
  readonly isFront: (address: string) => boolean;
}

export interface Connection {
  readonly socket: Socket;
  readonly client: string;
  readonly idle: () => boolean;
}

/** Connections of one client, oldest first. */
type Connected = Set<Connection>;

/**
 * Open connections of all listeners, limited in total and per client (a /24 or /48 network). At a limit, a new
 * connection replaces an idle one of the same client, or else of the client with the most connections.
 */
export class Connections {
  readonly #deps: ConnectionsDeps;
  readonly #shared: SharedCounts;
  readonly #total: Limit;
  readonly #perClient: Limit;
  readonly #clients = new Map<string, Connected>();
  #size = 0;

  constructor(max: number, deps: ConnectionsDeps) {
    this.#deps = deps;
    this.#shared = deps.shared ?? UNSHARED;
    this.#total = declareLimit(deps.metrics, 'http.connections', { max, used: () => this.#size });
    this.#perClient = declareLimit(deps.metrics, 'client.connections', {
      max: Math.ceil(max * CLIENT_SHARE),
      used: () => this.#mostOfOneClient(),
    });
  }

  /** Registers a connection. At a limit with no connection to replace, closes the socket and returns false. */
  add(socket: Socket, idle: () => boolean): boolean {
    const address = socket.remoteAddress ?? '';
    const isFront = this.#deps.isFront(address);
    const client = isFront ? address : prefixOf(address);
    const own: Connected = this.#clients.get(client) ?? new Set();
    const size = isFront ? 0 : own.size + this.#shared.elsewhere(client);
    const reached = this.#reachedLimit(size);
    if (reached) {
      reached.reject();
      if (!(reached === this.#perClient ? this.#closeIdle([own]) : this.#displace(own, size))) {
        socket.destroy();
        return false;
      }
    }
    const connection = { socket, client, idle };
    own.add(connection);
    this.#clients.set(client, own);
    this.#size++;
    this.#shared.add(client, 1);
    socket.once('close', () => {
      this.#remove(own, connection);
      if (own.size === 0 && this.#clients.get(client) === own) this.#clients.delete(client);
    });
    return true;
  }

  all(): Connection[] {
    return [...this.#clients.values()].flatMap((own) => [...own]);
  }

  #mostOfOneClient(): number {
    let [largest, most] = ['', 0];
    for (const [client, { size }] of this.#clients) if (size > most) [largest, most] = [client, size];
    return most + this.#shared.elsewhere(largest);
  }

  #reachedLimit(ofClient: number): Limit | undefined {
    const { memory } = this.#deps;
    if (ofClient >= this.#perClient.max) return this.#perClient;
    const size = this.#size + this.#shared.elsewhere();
    if (size >= this.#total.max) return this.#total;
    return memory && memory.spareBytes <= 0 && size >= GUARANTEED ? memory.limit : undefined;
  }

  /** Closes a connection for a client that has `size` in all threads. Other clients lose one only if they have more. */
  #displace(own: Connected, size: number): boolean {
    const larger = [...this.#clients]
      .filter(([client, other]) => other.size + this.#shared.elsewhere(client) > size)
      .map(([, other]) => other);
    if (this.#closeIdle([...larger, own])) return true;
    // Otherwise, a few networks could lock out all others with responses that they never read.
    const largest = larger.reduce((a, b) => (b.size > a.size ? b : a), own);
    const newest = [...largest].at(-1);
    if (!newest || this.#deps.isFront(newest.socket.remoteAddress ?? '')) return false;
    if (largest.size + this.#shared.elsewhere(newest.client) <= BUSY_FACTOR * (size + 1)) return false;
    this.#remove(largest, newest);
    newest.socket.destroy();
    return true;
  }

  /** Closes the oldest idle connection of the client that has the most connections, if any is idle. */
  #closeIdle(clients: Iterable<Connected>): boolean {
    let largest: Connected | undefined;
    let oldest: Connection | undefined;
    for (const own of clients) {
      if (largest && own.size <= largest.size) continue;
      const found = [...own].find(({ idle }) => idle());
      if (found) [largest, oldest] = [own, found];
    }
    if (!largest || !oldest) return false;
    this.#remove(largest, oldest);
    oldest.socket.destroy();
    return true;
  }

  #remove(own: Connected, connection: Connection): void {
    if (!own.delete(connection)) return;
    this.#size--;
    this.#shared.add(connection.client, -1);
  }
}
