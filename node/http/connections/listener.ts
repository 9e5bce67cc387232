import { type AddressInfo, createServer, type Server, type Socket } from 'node:net';
import { createServer as createTlsServer } from 'node:tls';
import { Certificates, contextOptions, type EdgeTls } from './certificates.ts';
import { Connections, type ConnectionsDeps } from './connections.ts';
import { FastPath, type FastPathDeps } from './fast-path.ts';
import { acceptProxyHeaders } from './proxy-protocol.ts';
import { Retirement } from './retirement.ts';
import { NodeServers, type NodeServersDeps, type ServedConnection } from './slow-path.ts';
import { declareTimeouts } from './timeouts.ts';

export interface ListenerOptions {
  readonly host: string;
  readonly port: number;
  readonly tls: EdgeTls | undefined;
  /** Idle timeout of client connections, real ms. */
  readonly clientTimeoutMs: number;
  readonly maxConnections: number;
}

export type ListenerDeps = ConnectionsDeps & NodeServersDeps & Omit<FastPathDeps, 'slowPath'>;

export interface Listening {
  /** `HOST:PORT`, an IPv6 host in brackets. */
  readonly address: string;
  readonly port: number;
  /** Replaces the certificates for new connections. Does nothing on a listener without TLS. */
  renew(tls: EdgeTls): void;
  /** Asks the connected clients to reconnect: by GOAWAY, or by `Connection: close` in their next response. */
  retire(): void;
  /** Returns the number of retired connections with a response in progress. */
  unfinished(): number;
  /** Stops listening, and gives responses `graceMs` to finish. Calls `onCut` before it aborts the remaining ones. */
  close(graceMs?: number, onCut?: (connections: number) => void): Promise<void>;
}

/** Listens for HTTP/1.1, or over TLS 1.2 and 1.3 for HTTP/2 and HTTP/1.1 as ALPN chooses. */
export async function openListener(options: ListenerOptions, deps: ListenerDeps): Promise<Listening> {
  const slowPath = new NodeServers(options.clientTimeoutMs, deps);
  const fastPath = new FastPath(options.clientTimeoutMs, { ...deps, slowPath });
  const connections = new Connections(options.maxConnections, deps);
  const retirement = new Retirement(connections, deps.clock);
  /** By accepted socket; absent during the TLS handshake. */
  const served = new WeakMap<Socket, ServedConnection>();
  const serve = (socket: Socket, accepted: Socket) => {
    const connection = fastPath.serve(socket);
    served.set(accepted, connection);
    if (retirement.includes(accepted)) connection.retire();
  };
  const secure = options.tls && secureServer(options.tls, options.clientTimeoutMs, serve, deps);
  const server = secure?.server ?? createServer({ noDelay: true });
  server.on('connection', (socket) => {
    if (connections.add(socket, () => served.get(socket)?.idle ?? true) && !secure) serve(socket, socket);
  });
  const unidentified = acceptProxyHeaders(server, options.maxConnections, deps);
  const retire = () => {
    retirement.begin();
    for (const { socket } of connections.all()) served.get(socket)?.retire();
  };
  await new Promise<void>((resolve, reject) => {
    server.once('error', reject);
    server.listen(options.port, options.host, () => {
      server.off('error', reject);
      resolve();
    });
  });
  const bound = server.address() as AddressInfo;
  const host = bound.family === 'IPv6' ? `[${bound.address}]` : bound.address;
  return {
    address: `${host}:${bound.port}`,
    port: bound.port,
    renew: (tls) => secure?.renew(tls),
    retire,
    unfinished: () => retirement.unfinished(),
    async close(graceMs = 0, onCut = () => undefined) {
      const closed = new Promise<void>((resolve) => server.close(() => resolve()));
      for (const socket of unidentified) socket.destroy();
      retire();
      await retirement.closeWithin(graceMs, closed, onCut);
      slowPath.close();
    },
  };
}

function secureServer(
  tls: EdgeTls,
  clientTimeoutMs: number,
  serve: (socket: Socket, accepted: Socket) => void,
  deps: ListenerDeps,
): { server: Server; renew: (tls: EdgeTls) => void } {
  const { head } = declareTimeouts(deps.metrics, clientTimeoutMs);
  let certificates = new Certificates(tls);
  const server = createTlsServer({
    ...contextOptions(tls),
    // Unknown names get the default certificate.
    SNICallback: (name, chosen) => chosen(null, certificates.of(name)),
    ALPNProtocols: ['h2', 'http/1.1'],
    handshakeTimeout: head.max,
    noDelay: true,
  });
  server.on('secureConnection', (socket) => serve(socket, underlying(socket)));
  server.on('tlsClientError', ({ code }: NodeJS.ErrnoException, socket) => {
    if (code === 'ERR_TLS_HANDSHAKE_TIMEOUT') head.reject();
    socket.destroy();
  });
  return {
    server,
    renew: (next) => {
      certificates = new Certificates(next);
      server.setSecureContext(contextOptions(next));
    },
  };
}

/** The socket that a TLS socket wraps. Node does not document it. */
const underlying = (socket: Socket): Socket => (socket as Socket & { _parent: Socket })._parent;
