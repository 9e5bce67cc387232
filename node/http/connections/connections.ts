import type { Socket } from 'node:net';
import { senderAddress } from '../../platform/address.ts';

/** One client gets at most an eighth of all connections. */
const CLIENT_SHARE = 1 / 8;

export interface Connection {
  readonly socket: Socket;
  readonly idle: () => boolean;
}

/** Connections of one client, oldest first. */
type Connected = Set<Connection>;

/**
 * Open connections of a listener, limited in total and per client (an IPv4 address or IPv6 /64). At a limit, a new
 * connection replaces an idle one of the same client, or else of the client with the most connections.
 */
export class Connections {
  readonly #max: number;
  readonly #clients = new Map<string, Connected>();
  #size = 0;

  constructor(max: number) {
    this.#max = max;
  }

  /** Registers a connection. At a limit with no idle connection to replace, closes the socket and returns false. */
  add(socket: Socket, idle: () => boolean): boolean {
    const client = senderAddress(socket.remoteAddress ?? '')
      .subarray(0, 8)
      .join('.');
    const own: Connected = this.#clients.get(client) ?? new Set();
    const clientFull = own.size >= this.#max * CLIENT_SHARE;
    if (clientFull || this.#size >= this.#max) {
      if (!this.#closeIdle(clientFull ? [own] : this.#clients.values())) {
        socket.destroy();
        return false;
      }
    }
    const connection = { socket, idle };
    own.add(connection);
    this.#clients.set(client, own);
    this.#size++;
    socket.once('close', () => {
      this.#remove(own, connection);
      if (own.size === 0 && this.#clients.get(client) === own) this.#clients.delete(client);
    });
    return true;
  }

  all(): Connection[] {
    return [...this.#clients.values()].flatMap((own) => [...own]);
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
    if (own.delete(connection)) this.#size--;
  }
}
