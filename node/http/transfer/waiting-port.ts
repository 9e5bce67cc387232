import { once } from 'node:events';
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import { descriptorIn, type SocketCalls, socketCalls } from '../../platform/socket-calls.ts';
import type { TransferAddress } from './connection.ts';

/** Descriptors that a thread takes over, and closes. */
export interface HandedSockets {
  readonly listening: number;
  readonly accepted: readonly number[];
}

/**
 * Keeps the transfer port open while no thread serves it. A peer that connects meanwhile is neither refused nor read from:
 * its connection waits for the thread.
 */
export class WaitingPort {
  readonly port: number;
  readonly #calls: SocketCalls;
  readonly #server: Server;
  readonly #fd: number;
  readonly #accepted: Socket[] = [];

  private constructor(server: Server, calls: SocketCalls, connected: () => void) {
    this.port = (server.address() as AddressInfo).port;
    this.#calls = calls;
    this.#server = server;
    this.#fd = calls.duplicate(descriptorIn(server));
    server.on('connection', (socket) => {
      this.#accepted.push(socket.on('error', () => undefined));
      connected();
    });
  }

  /** Returns `undefined` on systems where a thread cannot take over a socket. Throws `CONFIG_INVALID`. */
  static async open(address: TransferAddress, connected: () => void): Promise<WaitingPort | undefined> {
    const calls = await socketCalls();
    if (!calls) return undefined;
    // Without a free descriptor, accepting fails. The peer then tries again.
    const server = createServer({ pauseOnConnect: true }).on('error', () => undefined);
    await once(server.listen(address.port, address.host), 'listening').catch((error: unknown) => {
      throw new PresageError('CONFIG_INVALID', `p2p.transfer: ${coded(error).message}`);
    });
    return new WaitingPort(server, calls, connected);
  }

  /** Stops accepting, and returns the sockets for a new thread. Throws `STORE_IO` if no descriptor is free. */
  handOver(): HandedSockets {
    this.#server.close();
    try {
      const accepted = this.#accepted.map((socket) => this.#calls.duplicate(descriptorIn(socket)));
      return { accepted, listening: this.#calls.duplicate(this.#fd) };
    } finally {
      for (const socket of this.#accepted.splice(0)) socket.destroy();
    }
  }

  close(): void {
    this.#server.close();
    for (const socket of this.#accepted) socket.destroy();
    this.#calls.close(this.#fd);
  }
}
