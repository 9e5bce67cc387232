import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { type ClientHttp2Session, connect as connectH2 } from 'node:http2';
import { connect, type Socket } from 'node:net';
import { connect as connectTls } from 'node:tls';

export const HOST = 'www.example';
const ADDRESS = '127.66.0.1';
export const ignore = (): void => undefined;

export const get = (path: string, ...fields: string[]): string =>
  [`GET ${path} HTTP/1.1`, `Host: ${HOST}`, ...fields, '', ''].join('\r\n');

export interface Effort {
  /** Number of requests, connections or batches. */
  readonly sent: number;
  /** Share of the intended rate that was reached. */
  readonly pace: number;
}

/** The means of an attack. They work until the process ends. */
export class Attacker {
  /** Number of requests, connections or batches so far. */
  sent = 0;
  #due = 0;
  readonly #port: number;
  readonly #dnsPort: number;

  constructor(port: number, dnsPort: number) {
    this.#port = port;
    this.#dnsPort = dnsPort;
  }

  get effort(): Effort {
    return { sent: this.sent, pace: Math.min(1, this.sent / this.#due) };
  }

  /** Opens a connection and sends `bytes`, without reading the response. */
  open(bytes: string | Buffer = '', localAddress = ADDRESS): Socket {
    const socket = connect({ host: '127.0.0.1', port: this.#port, localAddress }).on('error', ignore);
    if (bytes.length > 0) socket.write(bytes);
    return socket;
  }

  /** Opens a TLS connection for HTTP/2. */
  secure(): Socket {
    const options = { socket: this.open(), ALPNProtocols: ['h2'], rejectUnauthorized: false };
    return connectTls(options).on('error', ignore);
  }

  session(): ClientHttp2Session {
    return connectH2(`https://${HOST}`, { createConnection: () => this.secure() }).on('error', ignore);
  }

  /** Sends `bytes` on a new connection, and resets it after `ms`. */
  abandon(bytes: string | Buffer, ms: number): void {
    const socket = this.open(bytes).resume();
    setTimeout(() => socket.resetAndDestroy(), ms);
  }

  /** Calls `act` at a fixed rate, whatever the PoP does. */
  repeat(perSecond: number, act: (n: number) => unknown): void {
    const startedAt = performance.now();
    setInterval(() => {
      this.#due = ((performance.now() - startedAt) * perSecond) / 1000;
      // Catch up in steps, so that a slow machine still runs the event loop.
      for (let step = 0; step < 100 && this.sent < this.#due; step += 1) act(this.sent++);
    }, 1);
  }

  /** Sends the next request on each connection as soon as a response arrives. */
  saturate(connections: number, request: (n: number) => string): void {
    for (let at = 0; at < connections; at += 1) {
      const socket = this.open(request(this.sent++));
      socket.on('data', (data) => data.includes('HTTP/1.1 ') && socket.write(request(this.sent++)));
    }
  }

  async floodDns(perSecond: number, query: Buffer): Promise<void> {
    const socket = createSocket('udp4').on('error', ignore);
    await once(socket.bind(0, ADDRESS), 'listening');
    socket.connect(this.#dnsPort, '127.0.0.1', () => this.repeat(perSecond, () => socket.send(query)));
  }
}
