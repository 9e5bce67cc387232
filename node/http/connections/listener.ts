import { createServer, type IncomingMessage, type Server, ServerResponse, STATUS_CODES } from 'node:http';
import {
  constants,
  createSecureServer,
  type Http2SecureServer,
  type Http2ServerRequest,
  type Http2ServerResponse,
  type IncomingHttpHeaders,
  type ServerHttp2Session,
  type ServerHttp2Stream,
} from 'node:http2';
import { type AddressInfo, Server as NetServer, type Socket } from 'node:net';
import type { Clock } from '../../../protocol/ports/clock.ts';
import { highest } from '../../../protocol/ports/limits.ts';
import { declareLimit, type Limit } from '../../../protocol/ports/metrics.ts';
import { Certificates, contextOptions, type EdgeTls } from './certificates.ts';
import { Connections, type ConnectionsDeps } from './connections.ts';
import { FastConnection, type FastConnectionDeps } from './fast-connection.ts';
import { http2Headers, http2Trailers } from './http2-headers.ts';
import { type HttpRequest, type HttpResponse, problemDetails } from './messages.ts';
import { closeWithConnection } from './pipelining.ts';
import { acceptProxyHeaders } from './proxy-protocol.ts';
import {
  HEADER_BYTES_MAX,
  HEADERS_TIMEOUT_MS,
  REQUEST_TIMEOUT_MS,
  withEscapedTarget,
} from './request-head.ts';
import { Retirement } from './retirement.ts';
import { acceptUpgrade, UpgradableMessage } from './upgrade.ts';

/** Interval at which Node checks the header and request timeouts, real ms. */
const CHECKING_INTERVAL_MS = 2_000;
/** Maximum number of concurrent streams per HTTP/2 connection. */
const STREAMS_MAX = 128;
/** Maximum memory for headers and buffered frames per HTTP/2 connection, MB. */
const SESSION_MEMORY_MB = 4;

export interface ListenerOptions {
  readonly host: string;
  readonly port: number;
  readonly tls: EdgeTls | undefined;
  /** Idle timeout of client connections, real ms. */
  readonly clientTimeoutMs: number;
  readonly maxConnections: number;
}

export interface ListenerDeps extends ConnectionsDeps {
  readonly clock: Clock;
  /** Handles a request over HTTP/1.1 or HTTP/2. */
  readonly handle: (message: HttpRequest, response: HttpResponse) => void;
  /** Tries to serve a bodiless HTTP/2 request from memory. Returns false if nothing was sent. */
  readonly onStream: (stream: ServerHttp2Stream, method: string, url: string, raw: string[]) => boolean;
  readonly serveRepeated: FastConnectionDeps['serveRepeated'];
  /** Reports input that was rejected before it could be parsed as a request. */
  readonly refused: (code: 'HTTP_MALFORMED' | 'HTTP_TOO_LARGE') => void;
}

type Timeouts = Readonly<Record<'head' | 'idle', Limit>>;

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
  const limits = {
    maxHeaderSize: HEADER_BYTES_MAX,
    headersTimeout: HEADERS_TIMEOUT_MS,
    handshakeTimeout: Math.min(HEADERS_TIMEOUT_MS, options.clientTimeoutMs),
    requestTimeout: REQUEST_TIMEOUT_MS,
    connectionsCheckingInterval: CHECKING_INTERVAL_MS,
    keepAliveTimeout: options.clientTimeoutMs,
    // Skips stream events for requests without a body, which saves about 15% of the cost of a hit.
    optimizeEmptyRequests: true,
    // Node's HTTP/2 server leaves Nagle's algorithm on for HTTP/1.1, which delays streamed responses by 40 ms.
    noDelay: true,
    // The edge rejects a missing Host itself, with an error code.
    requireHostHeader: false,
    IncomingMessage: UpgradableMessage,
    Http1IncomingMessage: UpgradableMessage,
  };
  const connections = new Connections(options.maxConnections, deps);
  const timeouts: Timeouts = {
    head: declareLimit(deps.metrics, 'connection.head', { max: HEADERS_TIMEOUT_MS }),
    idle: declareLimit(deps.metrics, 'connection.idle', { max: options.clientTimeoutMs }),
  };
  const sessions = new Set<ServerHttp2Session>();
  const fastConnections = new Set<FastConnection>();
  const secure = options.tls && secureServer(limits, options.tls, sessions, connections, deps);
  const server: Server | Http2SecureServer =
    secure?.server ?? plainServer(limits, fastConnections, connections, timeouts, deps);
  const unidentified = acceptProxyHeaders(server, options.maxConnections, deps);
  server.setTimeout(options.clientTimeoutMs);
  server.on('timeout', (connection: Socket | ServerHttp2Session) => {
    timeouts.idle.reject();
    connection.destroy();
  });
  server.on('clientError', (error: NodeJS.ErrnoException, socket: Socket) => {
    if (error.code?.endsWith('_TIMEOUT')) timeouts.head.reject();
    onClientError(error, socket, deps);
  });
  server.on('upgrade', (message: IncomingMessage, socket: Socket, early: Buffer) => {
    // A handshake cannot be pipelined behind a response in progress.
    if (responseOn(socket)) socket.destroy();
    else acceptUpgrade(message, early, deps.handle);
  });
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
    ...ending(server, new Retirement(connections, deps.clock), fastConnections, sessions, unidentified),
  };
}

/** Returns the methods of a listener that end its connections. */
function ending(
  server: NetServer,
  retirement: Retirement,
  fastConnections: ReadonlySet<FastConnection>,
  sessions: ReadonlySet<ServerHttp2Session>,
  unidentified: ReadonlySet<Socket>,
): Pick<Listening, 'retire' | 'unfinished' | 'close'> {
  server.prependListener('request', ({ httpVersionMajor, socket }: HttpRequest, response: HttpResponse) => {
    if (httpVersionMajor === 1 && retirement.includes('encrypted' in socket ? underlying(socket) : socket))
      response.shouldKeepAlive = false;
  });
  const retire = () => {
    retirement.begin();
    for (const connection of fastConnections) connection.retire();
    for (const session of sessions) session.close();
  };
  return {
    retire,
    unfinished: () => retirement.unfinished(),
    async close(graceMs = 0, onCut = ignore) {
      // The `close` of Node's HTTP servers would also destroy connections whose last response is still buffered.
      const closed = new Promise<void>((resolve) => NetServer.prototype.close.call(server, () => resolve()));
      for (const socket of unidentified) socket.destroy();
      retire();
      await retirement.closeWithin(graceMs, closed, onCut);
      server.close();
    },
  };
}

/** Creates a server whose connections start as a `FastConnection` and move to Node's parser when necessary. */
function plainServer(
  limits: object,
  fastConnections: Set<FastConnection>,
  connections: Connections,
  timeouts: Timeouts,
  deps: ListenerDeps,
): Server {
  const server = createServer(limits, (message, response) => {
    closeWithConnection(response);
    deps.handle(message, response);
  });
  const [accept] = server.listeners('connection') as [(this: Server, socket: Socket) => void];
  server.removeAllListeners('connection');
  server.on('connection', (accepted: Socket) => {
    const early: Buffer | undefined = accepted.readableLength > 0 ? accepted.read() : undefined;
    const connection = new FastConnection(accepted, server, {
      handle: deps.handle,
      serveRepeated: deps.serveRepeated,
      clientTimeoutMs: timeouts.idle.max,
      timedOut: (phase) => timeouts[phase].reject(),
      handOver: (bytes) => {
        fastConnections.delete(connection);
        accept.call(server, connection.socket);
        connection.socket.emit('data', withEscapedTarget(bytes));
      },
    });
    if (!connections.add(connection.socket, () => connection.idle && !responseOn(connection.socket))) return;
    fastConnections.add(connection);
    connection.socket.once('close', () => fastConnections.delete(connection));
    if (early) connection.receive(early);
  });
  return server;
}

function secureServer(
  limits: object,
  tls: EdgeTls,
  sessions: Set<ServerHttp2Session>,
  connections: Connections,
  deps: ListenerDeps,
): { server: Http2SecureServer; renew: (tls: EdgeTls) => void } {
  let certificates = new Certificates(tls);
  const server = createSecureServer(
    {
      ...limits,
      ...contextOptions(tls),
      // Unknown names get the default certificate.
      SNICallback: (name, chosen) => chosen(null, certificates.of(name)),
      allowHTTP1: true,
      maxSessionMemory: SESSION_MEMORY_MB,
      settings: { maxConcurrentStreams: STREAMS_MAX, maxHeaderListSize: HEADER_BYTES_MAX, enablePush: false },
    },
    (message, response) => {
      if (response instanceof ServerResponse) closeWithConnection(response);
      else adapt(response);
      // Node's types omit that `allowHTTP1` delivers HTTP/1.1 objects, and that `writeHead` accepts a flat list.
      deps.handle(message, response as unknown as HttpResponse);
    },
  );
  // Try the fast path before Node creates its request and response objects.
  const [defaultListener] = server.listeners('stream') as [(...event: StreamEvent) => void];
  server.removeAllListeners('stream');
  server.on('stream', (...event: StreamEvent) => {
    const [stream, { ':method': method, ':path': path }, flags, raw] = event;
    if (method === 'GET' && path !== undefined && (flags & constants.NGHTTP2_FLAG_END_STREAM) !== 0) {
      stream.on('error', ignore);
      if (deps.onStream(stream, method, path, raw)) return;
      stream.off('error', ignore);
    }
    defaultListener(...event);
  });
  /** Whether a connection serves a request; absent during the handshake. */
  const busy = new WeakMap<Socket, () => boolean>();
  server.on('connection', (socket: Socket) => connections.add(socket, () => !busy.get(socket)?.()));
  server.on('secureConnection', (socket) => {
    if (socket.alpnProtocol !== 'h2') busy.set(underlying(socket), () => responseOn(socket) !== undefined);
  });
  const watchStreams = streamWatcher(deps);
  server.on('session', (session) => {
    busy.set(underlying(session.socket), watchStreams(session));
    sessions.add(session);
    session.once('close', () => sessions.delete(session));
  });
  // Node closes the session itself, so the error only needs to be counted.
  server.on('sessionError', ({ syscall }: NodeJS.ErrnoException) => {
    // A failed read or write only means that the client has left.
    if (syscall === undefined) deps.refused('HTTP_MALFORMED');
  });
  return {
    server,
    renew: (next) => {
      certificates = new Certificates(next);
      server.setSecureContext(contextOptions(next));
    },
  };
}

/** Returns a function that starts to count the streams of a session, and returns a test whether it is busy. */
function streamWatcher({ metrics }: ListenerDeps): (session: ServerHttp2Session) => () => boolean {
  const all = new Set<{ streams: number }>();
  const limit = declareLimit(metrics, 'connection.streams', {
    max: STREAMS_MAX,
    used: () => highest(all, ({ streams }) => streams),
  });
  return (session) => {
    const open = { streams: 0 };
    // After its last stream, the client must close first. Otherwise its next frame would reset the unread data.
    let flushing = false;
    all.add(open);
    session.once('close', () => all.delete(open));
    session.on('stream', (stream) => {
      if (++open.streams === limit.max) limit.reject();
      stream.once('close', () => {
        open.streams--;
        flushing = session.closed;
      });
    });
    return () => open.streams > 0 || flushing;
  };
}

type StreamEvent = [stream: ServerHttp2Stream, headers: IncomingHttpHeaders, flags: number, raw: string[]];
const ignore = (): void => undefined;

/** The socket that a TLS socket wraps. Node does not document it. */
const underlying = (socket: Socket): Socket => (socket as Socket & { _parent: Socket })._parent;

/** The response that Node's HTTP/1.1 server is sending on a connection. Node does not document it. */
const responseOn = (socket: Socket): HttpResponse | undefined =>
  (socket as Socket & { _httpMessage?: HttpResponse | null })._httpMessage ?? undefined;

/** Adds the parts of `HttpResponse` that Node's HTTP/2 responses lack. */
function adapt(response: Http2ServerResponse<Http2ServerRequest>): void {
  const { stream } = response;
  const writeHead = response.writeHead.bind(response);
  const addTrailers = response.addTrailers.bind(response);
  stream.on('error', () => undefined);
  Object.defineProperties(response, {
    destroyed: { get: () => stream.destroyed },
    // Node 22 lacks this member. Without it, a stalled client would make the edge buffer the complete body.
    writableNeedDrain: { get: () => stream.writableNeedDrain },
    writeProcessing: { value: () => undefined },
    addTrailers: {
      value: (trailers: Record<string, string | string[]>) => addTrailers(http2Trailers(trailers)),
    },
    writeHead: {
      writable: true,
      value: (status: number, fields: string[] = []) => {
        try {
          return writeHead(status, http2Headers(fields));
        } catch (error) {
          // Otherwise, the invalid headers would also break the next response head.
          for (const name of response.getHeaderNames()) response.removeHeader(name);
          throw error;
        }
      },
    },
  });
}

/** Errors after which no response can reach the client. */
const SILENT_ERRORS = new Set<string | undefined>(['ECONNRESET', 'ERR_TLS_HANDSHAKE_TIMEOUT']);

/** Responds to input that could not be parsed, or closes the connection if a response would be unsafe. */
function onClientError(error: NodeJS.ErrnoException, socket: Socket, deps: ListenerDeps): void {
  // An error response would corrupt a response in progress. Node's default handler makes the same check.
  const begun = responseOn(socket)?.headersSent === true;
  if (begun || !socket.writable || SILENT_ERRORS.has(error.code)) {
    socket.destroy();
    return;
  }
  const respond = (status: number, field: string, body = '') => {
    const head = [
      `HTTP/1.1 ${status} ${STATUS_CODES[status]}`,
      field,
      'cache-control: no-store',
      'connection: close',
      `content-length: ${Buffer.byteLength(body)}`,
    ];
    socket.end(`${head.join('\r\n')}\r\n\r\n${body}`);
  };
  const location = responseOn(socket) ? undefined : escapedLocation(error);
  if (location) {
    respond(308, `location: ${location}`);
    return;
  }
  const tooLarge = error.code === 'HPE_HEADER_OVERFLOW';
  const code = tooLarge ? 'HTTP_TOO_LARGE' : 'HTTP_MALFORMED';
  const status = tooLarge ? 431 : error.code === 'ERR_HTTP_REQUEST_TIMEOUT' ? 408 : 400;
  deps.refused(code);
  respond(status, 'content-type: application/problem+json', problemDetails(status, code, error.message));
}

/**
 * If Node's parser has stopped at a byte beyond ASCII in a target, returns the escaped target for a redirect (RFC 9112
 * §3). The parser reads such a connection directly, and cannot continue after an error.
 */
function escapedLocation({
  code,
  rawPacket,
}: NodeJS.ErrnoException & { rawPacket?: Buffer }): string | undefined {
  const escaped = code === 'HPE_INVALID_URL' && rawPacket && withEscapedTarget(rawPacket);
  if (!escaped || escaped === rawPacket) return undefined;
  // A second slash would name another host.
  return /^\S+ (\/(?![/\\])[!-~]*) /.exec(escaped.toString('latin1'))?.[1];
}
