import { once } from 'node:events';
import { createServer, type RequestListener } from 'node:http';
import { type AddressInfo, createServer as createTcpServer, type Socket } from 'node:net';
import { createServer as createTlsServer } from 'node:tls';
import { declareLimit, type Metrics } from '../../../protocol/core/ports/metrics.ts';
import { type Endpoint, printEndpoint } from '../../config/units.ts';
import { feed, restoreMethod } from '../../http/http1/purge-methods.ts';
import { Certificates, contextOptions, type EdgeTls } from '../../http/tls/certificates.ts';

const CONNECTIONS_MAX = 512;
/** Timeout for the handshake, for a request, and between requests, real ms. */
const TIMEOUT_MS = 10_000;
/** Time that requests in progress get to finish when the listener closes, real ms. */
const CLOSE_MS = 4_000;
const LIMITS = {
  headersTimeout: TIMEOUT_MS,
  requestTimeout: TIMEOUT_MS,
  connectionsCheckingInterval: 2_000,
  maxHeaderSize: 64 * 1024,
};
/** The settings of Node's own HTTP servers. */
const SOCKETS = { allowHalfOpen: true, noDelay: true };

export interface PurgeListener {
  readonly url: string;
  /** Replaces the certificates for new connections. */
  renew(tls: EdgeTls): void;
  close(): Promise<void>;
}

/** Listens for HTTP/1.1, over TLS if certificates are given. Throws system errors such as `EADDRINUSE`. */
export async function listenForPurges(
  { host, port }: Endpoint,
  tls: EdgeTls | undefined,
  { handle, metrics }: { readonly handle: RequestListener; readonly metrics: Metrics },
): Promise<PurgeListener> {
  let certificates = tls && new Certificates(tls);
  const http = createServer(LIMITS, (message, response) => {
    restoreMethod(message, response);
    handle(message, response);
  }).setTimeout(TIMEOUT_MS);
  const serve = (socket: Socket) => {
    const close = () => socket.destroy();
    socket.setTimeout(TIMEOUT_MS, close).on('error', close).once('end', close);
    socket.once('data', (bytes: Buffer) => feed(http, socket.off('end', close), bytes));
  };
  const secure =
    tls &&
    createTlsServer(
      {
        ...SOCKETS,
        ...contextOptions(tls),
        handshakeTimeout: TIMEOUT_MS,
        ALPNProtocols: ['http/1.1'],
        SNICallback: (name, chosen) => chosen(null, certificates?.of(name)),
      },
      serve,
    ).on('tlsClientError', (_error, socket) => socket.destroy());
  const server = secure ?? createTcpServer(SOCKETS, serve);
  const sockets = new Set<Socket>();
  const limit = declareLimit(metrics, 'purge.connections', {
    max: CONNECTIONS_MAX,
    used: () => sockets.size,
  });
  server.on('connection', (socket: Socket) => {
    sockets.add(socket.once('close', () => sockets.delete(socket)));
    const [oldest] = sockets;
    if (!oldest || sockets.size <= CONNECTIONS_MAX) return;
    // If new connections were refused instead, anyone could block purges by keeping connections open.
    sockets.delete(oldest.destroy());
    limit.reject();
  });
  await once(server.listen(port, host), 'listening');
  // This event makes Node start to check the timeouts.
  http.emit('listening');
  return {
    url: `${secure ? 'https' : 'http'}://${printEndpoint({ host, port: (server.address() as AddressInfo).port })}`,
    renew(next) {
      certificates = new Certificates(next);
      secure?.setSecureContext(contextOptions(next));
    },
    async close() {
      const late = setTimeout(() => {
        for (const socket of sockets) socket.destroy();
      }, CLOSE_MS);
      http.close();
      await once(server.close(), 'close');
      clearTimeout(late);
    },
  };
}
