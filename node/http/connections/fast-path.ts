import type { Socket } from 'node:net';
import type { Clock } from '../../../protocol/ports/clock.ts';
import type { Metrics } from '../../../protocol/ports/metrics.ts';
import { FastConnection, type FastConnectionDeps } from './fast-connection.ts';
import { type FindHit, KnownRequests } from './known-requests.ts';
import type { Refused, ServedConnection, SlowPath } from './slow-path.ts';
import { declareTimeouts } from './timeouts.ts';

export interface FastPathDeps {
  readonly hit: FindHit;
  readonly slowPath: SlowPath;
  readonly clock: Clock;
  readonly metrics: Metrics;
  readonly isFront: (address: string) => boolean;
  readonly refused: Refused;
}

/** Serves connections: answers hits with prepared responses, and passes everything else to the slow path. */
export class FastPath {
  readonly #http1: FastConnectionDeps;

  /** @param clientTimeoutMs idle timeout of connections, real ms */
  constructor(clientTimeoutMs: number, deps: FastPathDeps) {
    const timeouts = declareTimeouts(deps.metrics, clientTimeoutMs);
    const keepAlive = `Connection: keep-alive\r\nKeep-Alive: timeout=${Math.floor(clientTimeoutMs / 1000)}\r\n`;
    this.#http1 = { slowPath: deps.slowPath, timeouts, keepAlive, requests: new KnownRequests(deps.hit) };
  }

  /** Serves a plain connection, or a TLS connection after its handshake. */
  serve(socket: Socket): ServedConnection {
    if ('alpnProtocol' in socket && socket.alpnProtocol === 'h2')
      return this.#http1.slowPath.serveHttp2(socket, socket);
    return new FastConnection(socket, this.#http1);
  }
}
