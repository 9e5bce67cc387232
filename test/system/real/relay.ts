import { once } from 'node:events';
import { createServer as createParser, type IncomingHttpHeaders } from 'node:http';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Stage } from './stage.ts';

export interface SeenRequest {
  readonly method: string;
  readonly target: string;
  readonly headers: IncomingHttpHeaders;
}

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

/** A TCP relay that records the HTTP/1.1 requests that pass. It changes no byte, so pipelines and signatures survive. */
export class Relay {
  readonly requests: SeenRequest[] = [];
  /** Bytes from the server, with headers. */
  received = 0;
  /** Applies to new connections. */
  route: Route;
  readonly #sockets = new Set<Socket>();
  readonly #server = createServer({ allowHalfOpen: true, noDelay: true }, (client) => this.#join(client));
  /** Never listens; it reads a copy of what clients send. */
  readonly #parser = createParser({ keepAliveTimeout: 0 }, (request, response) => {
    const { method = '', url = '', headers } = request;
    this.requests.push({ method, target: url, headers });
    request.resume().on('end', () => response.setHeader('content-length', 0).end());
  });

  private constructor(route: Route) {
    this.route = route;
  }

  static async start(stage: Stage, route: Route): Promise<Relay> {
    const relay = new Relay(route);
    await once(relay.#server.listen(0, '127.0.0.1'), 'listening');
    stage.defer(() => {
      relay.#server.close();
      for (const socket of relay.#sockets) socket.destroy();
    });
    return relay;
  }

  get host(): string {
    return `127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  get url(): string {
    return `http://${this.host}`;
  }

  #join(client: Socket): void {
    const { port, from = '127.0.0.1', roundTripMs = 0 } = this.route;
    const server = connect({
      port,
      host: '127.0.0.1',
      localAddress: from,
      allowHalfOpen: true,
      noDelay: true,
    });
    const copy = new Duplex({ read: () => undefined, write: (_chunk, _encoding, done) => done() });
    this.#parser.emit('connection', copy);
    client.on('data', (bytes) => copy.push(bytes)).on('close', () => copy.push(null));
    server.on('data', ({ length }) => {
      this.received += length;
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
        if (waitMs > 0) await sleep(waitMs);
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
