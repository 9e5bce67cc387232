import { once } from 'node:events';
import { createServer, type RequestListener } from 'node:http';
import { createServer as createSecureServer } from 'node:https';
import type { AddressInfo, Socket } from 'node:net';
import { declareLimit, type Metrics } from '../../protocol/ports/metrics.ts';
import { type Endpoint, printEndpoint } from '../config/units.ts';
import { Certificates, contextOptions, type EdgeTls } from '../tls/certificates.ts';

const CONNECTIONS_MAX = 512;
/** Timeout for the handshake, for a request, and between requests, real ms. */
const TIMEOUT_MS = 10_000;
/** Time that requests in progress get to finish when the listener closes, real ms. */
const CLOSE_MS = 4_000;
const LIMITS = {
  headersTimeout: TIMEOUT_MS,
  requestTimeout: TIMEOUT_MS,
  handshakeTimeout: TIMEOUT_MS,
  connectionsCheckingInterval: 2_000,
  maxHeaderSize: 64 * 1024,
};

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
  const secure =
    tls &&
    createSecureServer(
      {
        ...LIMITS,
        ...contextOptions(tls),
        SNICallback: (name, chosen) => chosen(null, certificates?.of(name)),
      },
      handle,
    );
  const server = secure ?? createServer(LIMITS, handle);
  const sockets = new Set<Socket>();
  const limit = declareLimit(metrics, 'purge.connections', {
    max: CONNECTIONS_MAX,
    used: () => sockets.size,
  });
  server.setTimeout(TIMEOUT_MS);
  server.on('connection', (socket: Socket) => {
    sockets.add(socket.once('close', () => sockets.delete(socket)));
    const [oldest] = sockets;
    if (!oldest || sockets.size <= CONNECTIONS_MAX) return;
    // If new connections were refused instead, anyone could block purges by keeping connections open.
    sockets.delete(oldest.destroy());
    limit.reject();
  });
  await once(server.listen(port, host), 'listening');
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
      await once(server.close(), 'close');
      clearTimeout(late);
    },
  };
}
