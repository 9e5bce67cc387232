import type { Socket } from 'node:net';
import type { World } from '../../../protocol/core/ports/world.ts';
import { isLocalhost, prefixOf, senderAddress } from '../../platform/address.ts';
import type { Memory } from '../../platform/memory.ts';
import { FastConnection, type FastConnectionDeps } from '../http1/fast-connection.ts';
import { Pipeline, pipelinePlaces } from '../http1/pipelining.ts';
import { Buffers } from '../http2/buffers.ts';
import { Http2Connection } from '../http2/connection.ts';
import { declareHttp2Limits, NetworkResets } from '../http2/floods.ts';
import type { Http2Deps } from '../http2/streams.ts';
import type { Receive } from '../messages/fast-request.ts';
import type { Refused, ServedConnection, SlowPath } from '../messages/served-connection.ts';
import { declareTimeouts } from '../messages/timeouts.ts';

const BUFFERS_SHARE = 1 / 16;

export interface FastPathDeps extends Pick<World, 'clock' | 'metrics'> {
  readonly receive: Receive;
  readonly slowPath: SlowPath;
  readonly isFront: (address: string) => boolean;
  readonly refused: Refused;
  readonly memory: Memory;
  /** The part of `memory.total` that belongs to this thread, bytes. */
  readonly memoryBytes: number;
}

/** Serves connections: answers hits with prepared responses, and passes everything else to the slow path. */
export class FastPath {
  readonly #http1: FastConnectionDeps;
  readonly #http2: Http2Deps;

  /** @param clientTimeoutMs idle timeout of connections, real ms */
  constructor(
    clientTimeoutMs: number,
    { receive, slowPath, clock, metrics, isFront, refused, memory, memoryBytes }: FastPathDeps,
  ) {
    const timeouts = declareTimeouts(metrics, clientTimeoutMs);
    const limits = declareHttp2Limits(metrics, Math.ceil(BUFFERS_SHARE * memoryBytes));
    const networkOf = (address: string) =>
      isFront(address) || isLocalhost(senderAddress(address)) ? undefined : prefixOf(address);
    const places = pipelinePlaces();
    this.#http1 = {
      pipelineOf: (socket) => new Pipeline(socket, places, networkOf(socket.remoteAddress ?? '') ?? ''),
      slowPath,
      timeouts,
      receive,
      keepAlive: `Connection: keep-alive\r\nKeep-Alive: timeout=${Math.floor(clientTimeoutMs / 1000)}\r\n`,
      serveHttp2: (socket, bytes) => new Http2Connection(socket, this.#http2, bytes),
    };
    this.#http2 = {
      slowPath,
      timeouts,
      limits,
      clock,
      refused,
      receive,
      buffers: new Buffers(limits.buffers, memory),
      resets: new NetworkResets(clock, limits.resets),
      networkOf,
      isFront,
    };
  }

  /** Serves a plain connection, or a TLS connection after its handshake. */
  serve(socket: Socket): ServedConnection {
    if ('alpnProtocol' in socket && socket.alpnProtocol === 'h2')
      return new Http2Connection(socket, this.#http2);
    return new FastConnection(socket, this.#http1);
  }
}
