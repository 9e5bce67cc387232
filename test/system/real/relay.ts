import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { isAudit } from '../../support/audits.ts';
import { freePort } from '../../support/ports.ts';
import { elapse } from '../../support/real-time.ts';
import type { Stage } from './stage.ts';
import { type SeenRequest, Tap } from './tap.ts';

/** Whether a request is the check of a watched index. */
export const isCheck = ({ headers }: SeenRequest): boolean =>
  headers['user-agent'] === 'Presage' && headers['cache-control'] === 'max-age=0';

export interface Route {
  /** Port of the server on 127.0.0.1. */
  readonly port: number;
  /** Loopback address from which the server sees the connections come. */
  readonly from?: string;
  /** Added round trip. A new connection takes one more, for its handshake. Bandwidth is not limited. */
  readonly roundTripMs?: number;
}

export type Relayed = SeenRequest & { readonly route: Route };

/** A TCP relay that records HTTP/1.1 requests and responses. It changes no byte, so pipelines and signatures survive. */
export class Relay {
  readonly requests: Relayed[] = [];
  /** Bytes from the server, with headers, and without those for audits. */
  received = 0;
  /** Applies to new connections. */
  route: Route;
  /** Exceptions from `route`, by the address that a connection comes from. */
  readonly routes = new Map<string | undefined, Route>();
  readonly #sockets = new Set<Socket>();
  readonly #server = createServer({ allowHalfOpen: true, noDelay: true }, (client) => this.#join(client));

  private constructor(route: Route) {
    this.route = route;
  }

  static async start(stage: Stage, route: Route, address = '127.0.0.1'): Promise<Relay> {
    const relay = new Relay(route);
    // Avoid ephemeral ports. One may have been that of a PoP in another test, whose peers still probe it.
    await once(relay.#server.listen(await freePort(address), address), 'listening');
    stage.defer(() => {
      relay.#server.close();
      relay.cut();
    });
    return relay;
  }

  get host(): string {
    const { address, port } = this.#server.address() as AddressInfo;
    return `${address}:${port}`;
  }

  get url(): string {
    return `http://${this.host}`;
  }

  /** Closes all connections. */
  cut(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  #join(client: Socket): void {
    const route = this.routes.get(client.remoteAddress) ?? this.route;
    const { port, from = '127.0.0.1', roundTripMs = 0 } = route;
    const server = connect({
      port,
      host: '127.0.0.1',
      localAddress: from,
      allowHalfOpen: true,
      noDelay: true,
    });
    let isForAudit = false;
    const tap = new Tap((request) => {
      isForAudit = isAudit(request);
      this.requests.push(Object.assign(request, { route }));
    });
    client.on('data', (bytes: Buffer) => tap.fromClient(bytes));
    server.on('end', () => tap.fromServer(null));
    server.on('data', (bytes: Buffer) => {
      if (!isForAudit) this.received += bytes.length;
      tap.fromServer(bytes);
    });
    const connectedAt = performance.now() + roundTripMs;
    this.#forward(client, server, roundTripMs / 2, connectedAt);
    this.#forward(server, client, roundTripMs / 2, connectedAt);
  }

  #forward(source: Socket, sink: Socket, delayMs: number, connectedAt: number): void {
    let queue = Promise.resolve();
    const later = (deliver: () => void) => {
      const dueAt = Math.max(performance.now(), connectedAt) + delayMs;
      queue = queue.then(async () => {
        const waitMs = dueAt - performance.now();
        if (waitMs > 0) await elapse(waitMs, 'slowness');
        deliver();
      });
    };
    this.#sockets.add(source);
    source.on('data', (bytes) => later(() => sink.writable && sink.write(bytes)));
    source.on('end', () => later(() => sink.end()));
    source.on('error', () => later(() => sink.destroy()));
    source.on('close', () => this.#sockets.delete(source));
  }
}
