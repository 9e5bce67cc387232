import { once } from 'node:events';
import { createServer, type Socket } from 'node:net';
import { PresageError } from '../../../protocol/core/errors.ts';
import { addCount } from '../../../protocol/core/maps.ts';
import type { Log } from '../../../protocol/core/ports/log.ts';
import { declareLimit, type Metrics } from '../../../protocol/core/ports/metrics.ts';
import { prefixOf, senderAddress } from '../../platform/address.ts';
import { descriptorOf } from '../../platform/socket-calls.ts';
import type { Respond } from './responder.ts';
import type { Listening, UdpBinding } from './udp.ts';

/** Maximum size of a query. Real ones hold only a name and a few options. */
const MAX_QUERY_BYTES = 4096;
/** Backpressure: no further queries are read from a client that has more unsent response bytes than this. */
const MAX_UNREAD_BYTES = 256 * 1024;

export interface TcpOptions {
  /** Maximum number of concurrent connections. */
  readonly connections: number;
  readonly connectionsPerClient: number;
  /** Idle timeout, real ms (RFC 7766 §6.2.3). */
  readonly idleMs: number;
}

/** Serves length-prefixed, pipelined queries over TCP (RFC 7766). Throws `CONFIG_INVALID` if it cannot listen. */
export async function listenTcp(
  options: TcpOptions & UdpBinding,
  respond: Respond,
  deps: { readonly log: Log; readonly metrics: Metrics },
): Promise<Listening> {
  const fd = options.kept?.tcp && (await descriptorOf(options.kept.tcp));
  const open = new Set<Socket>();
  const perClient = new Map<string, number>();
  const limit = declareLimit(deps.metrics, 'dns.connections', {
    max: options.connections,
    used: () => open.size,
  });
  const refused = () => {
    limit.reject();
    deps.metrics.count('dns_connections_refused_total');
  };
  const server = createServer({ noDelay: true }, (socket) => {
    const from = socket.remoteAddress;
    const network = prefixOf(from ?? '');
    const here = perClient.get(network) ?? 0;
    if (from === undefined || here >= options.connectionsPerClient) {
      refused();
      socket.destroy();
      return;
    }
    open.add(socket);
    perClient.set(network, here + 1);
    socket.on('close', () => {
      open.delete(socket);
      addCount(perClient, network, -1);
    });
    socket.on('error', () => socket.destroy());
    serve(socket, Uint8Array.from(senderAddress(from)), options.idleMs, respond, deps);
  });
  server.maxConnections = options.connections;
  server.on('drop', refused);
  const { host, port, reusePort } = options;
  server.listen(fd === undefined ? { host, port, reusePort, exclusive: true } : { fd });
  await once(server, 'listening').catch((error: Error) => {
    throw new PresageError('CONFIG_INVALID', `dns.listen: ${error.message}`, {}, error);
  });
  server.on('error', (error) =>
    deps.log.warn('dns: connection could not be accepted', { error: error.message }),
  );
  return {
    port,
    close: () =>
      new Promise((closed) => {
        server.close(() => closed());
        for (const socket of open) socket.destroy();
      }),
  };
}

function serve(
  socket: Socket,
  client: Uint8Array,
  idleMs: number,
  respond: Respond,
  deps: { readonly metrics: Metrics },
): void {
  let pending: Buffer = Buffer.alloc(0);
  const read = () => {
    while (pending.length >= 2 && !socket.isPaused()) {
      const length = pending.readUInt16BE(0);
      if (length > MAX_QUERY_BYTES) {
        deps.metrics.count('errors_total', { code: 'DNS_MALFORMED' });
        socket.destroy();
        return;
      }
      if (pending.length < 2 + length) return;
      const response = respond(pending.subarray(2, 2 + length), client, 'tcp');
      pending = pending.subarray(2 + length);
      if (!response) {
        // Over UDP, this packet would be dropped. Over TCP, close the connection.
        socket.destroy();
        return;
      }
      const framed = Buffer.allocUnsafe(2 + response.length);
      framed.writeUInt16BE(response.length);
      framed.set(response, 2);
      socket.write(framed);
      if (socket.writableLength > MAX_UNREAD_BYTES) socket.pause();
    }
  };
  // A query that trickles in would never trigger the idle timeout, so each query also has a deadline.
  let deadline: NodeJS.Timeout | undefined;
  const updateDeadline = () => {
    if (pending.length === 0 || socket.isPaused()) {
      clearTimeout(deadline);
      deadline = undefined;
    } else deadline ??= setTimeout(() => socket.destroy(), idleMs);
  };
  socket.setTimeout(idleMs, () => socket.destroy());
  socket.on('close', () => clearTimeout(deadline));
  socket.on('data', (chunk: Buffer) => {
    const before = pending.length;
    pending = before === 0 ? chunk : Buffer.concat([pending, chunk]);
    read();
    if (pending.length < before + chunk.length) {
      clearTimeout(deadline);
      deadline = undefined;
    }
    updateDeadline();
  });
  socket.on('drain', () => {
    if (!socket.isPaused()) return;
    socket.resume();
    read();
  });
  socket.on('end', () => socket.end());
}
