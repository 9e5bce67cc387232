import { randomBytes } from 'node:crypto';
import { chmodSync, mkdirSync } from 'node:fs';
import { unlink } from 'node:fs/promises';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import * as v from 'valibot';
import { RPC_BYTES } from '../../../protocol/admin/operator/rpc-call.ts';
import { coded, type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import type { Log } from '../../../protocol/core/ports/log.ts';
import { type Endpoint, printEndpoint } from '../../config/units.ts';
import { answerProbe } from '../../http/admission/probes.ts';
import type { MetricsRegistry } from '../../platform/metrics.ts';
import { clearSocket } from '../../platform/unix-socket.ts';
import { ASSET_HEADERS, findAsset } from '../dashboard/assets.ts';
import { authorised, openToken, READ_TOKEN_FILE, refuseForeign } from './auth.ts';
import { readBody } from './body.ts';
import { createDispatcher, type Dispatcher } from './dispatch.ts';
import { type EventHub, STREAMS_MAX, streamEvents } from './events.ts';
import type { RpcMethod } from './methods/method.ts';
import { openRpc } from './openrpc.ts';
import { jsonFor } from './read-only.ts';
import { socketPath } from './socket.ts';

/** Maximum size of a request body with a token that only reads. Other calls can carry a whole charter. */
const READING_BYTES_MAX = 8 << 20;
const HEADER_BYTES_MAX = 8192;
const CONNECTIONS_MAX = 256;
/** Timeouts for receiving a request and its headers, ms. */
const REQUEST_MS = 30_000;
const HEADERS_MS = 10_000;
/** Time that responses in progress get to finish when the server closes, ms. */
const CLOSE_MS = 500;

export interface ProbeHealth {
  readonly ready: boolean;
  /** Why the PoP is not ready, without details. */
  readonly reason?: string | undefined;
  /** Problems, each with its remedy. */
  readonly lacks: readonly string[];
}

export interface RpcParts {
  readonly methods: readonly RpcMethod[];
  readonly events: EventHub;
  readonly metrics: MetricsRegistry;
  readonly log: Log;
  health(): ProbeHealth;
}

export interface RpcOptions {
  /** Directory for the socket and the token. */
  readonly dataDir: string;
  /** Loopback address to listen on, in addition to the socket. */
  readonly listen?: Endpoint | undefined;
  /** Version of Presage that `rpc.discover` returns. */
  readonly version: string;
}

export interface RpcServer {
  readonly socket: string;
  /** Base URL of the loopback port; undefined without `listen`. */
  readonly url: string | undefined;
  /** Answers calls that arrive in another way. */
  readonly dispatcher: Dispatcher;
  /** Aborts all streams and calls, and removes the socket. */
  close(): Promise<void>;
}

const STATUS: Partial<Record<ErrorCode, number>> = {
  RPC_UNAUTHORISED: 401,
  RPC_HOST: 403,
  RPC_METHOD: 404,
  RPC_TOO_LARGE: 413,
  RPC_PARAMS: 400,
  PEER_BUSY: 503,
};

/**
 * Starts the local RPC. File permissions protect its Unix socket. On the loopback port, every request needs the bearer
 * token, except probes and the dashboard's files. Throws `STORE_LOCKED` if another daemon uses the data directory.
 */
export async function createRpc(parts: RpcParts, options: RpcOptions): Promise<RpcServer> {
  const { log, metrics } = parts;
  const methods: RpcMethod[] = [...parts.methods];
  methods.push({
    name: 'rpc.discover',
    rights: 'read',
    summary: 'Return the OpenRPC document of this RPC',
    params: v.strictObject({}),
    result: v.record(v.string(), v.unknown()),
    call: () => openRpc(methods, options.version),
  });
  const dispatcher = createDispatcher(methods, (method, error) => {
    metrics.count('rpc_errors_total', { method, code: error.code });
    if (error.code === 'INTERNAL') log.error('RPC method failed', { method, error });
  });
  const routes = new Routes(parts, dispatcher);

  mkdirSync(options.dataDir, { recursive: true, mode: 0o700 });
  const socket = socketPath(options.dataDir);
  await clearSocket(socket, 'STORE_LOCKED');
  const local = serve((request, response) => {
    refuseForeign(request, undefined);
    return routes.handle(request, response);
  }, routes);
  await listenPrivately(local, socket);

  const { listen } = options;
  let remote: Server | undefined;
  let url: string | undefined;
  if (listen) {
    try {
      const token = await openToken(options.dataDir);
      // An upgraded PoP must also start on a full disk.
      const readToken = await openToken(options.dataDir, READ_TOKEN_FILE).catch((error) =>
        log.warn('the token that only reads is not available', { error }),
      );
      const server = serve(async (request, response) => {
        const mayWrite = authorised(request, token);
        const hasToken = mayWrite || (readToken !== undefined && authorised(request, readToken));
        const probe = !hasToken && answerProbe(request, () => parts.health().reason);
        if (probe) return reply(response, probe.status, probe.text ?? '', 'application/json');
        if (await admit(server, request, response, hasToken))
          return routes.handle(request, response, !mayWrite);
      }, routes);
      await listenOn(server, listen);
      url = `http://${printEndpoint({ host: listen.host, port: portOf(server) })}`;
      remote = server;
    } catch (error) {
      await stop(local);
      throw error;
    }
  }

  return {
    socket,
    url,
    dispatcher,
    async close() {
      routes.close();
      await Promise.all([stop(local), ...(remote ? [stop(remote)] : [])]);
      await unlink(socket).catch(() => undefined);
    },
  };
}

/** Serves the dashboard with these methods on a loopback port, for the operator's computer. Its token ends with it. */
export async function serveDashboard(
  methods: readonly RpcMethod[],
  port: number,
  isReadOnly: boolean,
): Promise<{ readonly link: string; close(): Promise<void> }> {
  const token = randomBytes(32).toString('base64url');
  const dispatcher = createDispatcher(methods, () => undefined);
  const server = serve(
    async (request, response) => {
      if (!(await admit(server, request, response, authorised(request, token)))) return;
      if (request.method !== 'POST' || pathOf(request) !== '/rpc')
        throw new PresageError('RPC_METHOD', 'only POST /rpc is forwarded');
      await answerCall(dispatcher, request, response, isReadOnly);
    },
    { failed: (response, error) => sendError(response, coded(error)) },
  );
  await listenOn(server, { host: '127.0.0.1', port });
  return { link: `http://127.0.0.1:${portOf(server)}/#token=${token}`, close: () => stop(server) };
}

/** Guards a loopback port, and serves the dashboard's files. Returns whether the request still needs a response. */
async function admit(
  server: Server,
  request: IncomingMessage,
  response: ServerResponse,
  hasToken: boolean,
): Promise<boolean> {
  refuseForeign(request, portOf(server));
  const asset = request.method === 'GET' && (await findAsset(pathOf(request)));
  if (asset) reply(response, 200, asset.text, asset.type, ASSET_HEADERS);
  else if (!hasToken) throw new PresageError('RPC_UNAUTHORISED');
  return !asset;
}

/** Handles requests from the socket and from the loopback port. */
class Routes {
  readonly #parts: RpcParts;
  readonly #dispatcher: Dispatcher;
  readonly #closing = new AbortController();
  /** The open responses of `GET /events`. */
  readonly #streams = new Set<ServerResponse>();

  constructor(parts: RpcParts, dispatcher: Dispatcher) {
    this.#parts = parts;
    this.#dispatcher = dispatcher;
  }

  close(): void {
    this.#closing.abort();
    for (const stream of this.#streams) stream.end();
  }

  failed(response: ServerResponse, thrown: unknown): void {
    const error = coded(thrown);
    this.#parts.metrics.count('errors_total', { code: error.code });
    if (error.code === 'INTERNAL') this.#parts.log.error('RPC request failed', { error });
    sendError(response, error);
  }

  async handle(request: IncomingMessage, response: ServerResponse, isReadOnly = false): Promise<void> {
    const { events, metrics } = this.#parts;
    const path = pathOf(request);
    switch (`${request.method} ${path}`) {
      case 'POST /rpc':
        return this.#call(request, response, isReadOnly);
      case 'GET /events': {
        if (this.#streams.size >= STREAMS_MAX)
          throw new PresageError('PEER_BUSY', `${STREAMS_MAX} event streams are already open`);
        const types = new URL(request.url ?? '/', 'http://local').searchParams.get('types') ?? '';
        streamEvents(request, response, events, types.split(',').filter(Boolean), isReadOnly);
        this.#streams.add(response);
        response.once('close', () => this.#streams.delete(response));
        return;
      }
      case 'GET /metrics':
        return reply(response, 200, await metrics.text(), metrics.contentType);
      case 'GET /healthz':
        return reply(response, 200, 'alive\n', 'text/plain; charset=utf-8');
      case 'GET /readyz': {
        const { ready, reason, lacks } = this.#parts.health();
        return reply(response, ready ? 200 : 503, jsonFor({ ready, reason, lacks }, isReadOnly), JSON_TYPE);
      }
      default:
        throw new PresageError('RPC_METHOD', `unknown path: ${request.method} ${path.slice(0, 100)}`);
    }
  }

  async #call(request: IncomingMessage, response: ServerResponse, isReadOnly: boolean): Promise<void> {
    const started = performance.now();
    await answerCall(this.#dispatcher, request, response, isReadOnly, this.#closing.signal);
    this.#parts.metrics.observe('rpc_seconds', (performance.now() - started) / 1000);
  }
}

async function answerCall(
  dispatcher: Dispatcher,
  request: IncomingMessage,
  response: ServerResponse,
  isReadOnly: boolean,
  closing?: AbortSignal,
): Promise<void> {
  const gone = new AbortController();
  response.once('close', () => gone.abort());
  const signal = closing ? AbortSignal.any([gone.signal, closing]) : gone.signal;
  const body = await readBody(request, isReadOnly ? READING_BYTES_MAX : RPC_BYTES);
  const answer = await dispatcher.answer(body, { signal, ...(isReadOnly && { isReadOnly }) });
  if (response.destroyed) return;
  if (answer === undefined) response.writeHead(204).end();
  else reply(response, 200, answer, JSON_TYPE);
}

function sendError(response: ServerResponse, error: PresageError): void {
  if (response.headersSent || response.destroyed) {
    response.destroy();
    return;
  }
  const status = STATUS[error.code] ?? 500;
  // The server does not read the rest of a rejected body.
  const extra: Record<string, string> = { connection: 'close' };
  if (status === 401) extra['www-authenticate'] = 'Bearer realm="presage"';
  const message = error.code === 'INTERNAL' ? 'internal error' : error.message;
  reply(
    response,
    status,
    JSON.stringify({ code: error.code, message, remedy: error.remedy }),
    JSON_TYPE,
    extra,
  );
}

const JSON_TYPE = 'application/json; charset=utf-8';

const pathOf = (request: IncomingMessage): string => (request.url ?? '/').split('?', 1)[0] ?? '/';

function reply(
  response: ServerResponse,
  status: number,
  body: string,
  type: string,
  headers: Readonly<Record<string, string>> = {},
): void {
  response.writeHead(status, {
    'content-type': type,
    'content-length': Buffer.byteLength(body),
    'cache-control': 'no-store',
    'x-content-type-options': 'nosniff',
    ...headers,
  });
  response.end(body);
}

function serve(
  handler: (request: IncomingMessage, response: ServerResponse) => void | Promise<void>,
  routes: Pick<Routes, 'failed'>,
): Server {
  const server = createServer(
    {
      maxHeaderSize: HEADER_BYTES_MAX,
      headersTimeout: HEADERS_MS,
      requestTimeout: REQUEST_MS,
      connectionsCheckingInterval: 5000,
    },
    (request, response) => {
      response.on('error', () => undefined);
      void (async () => handler(request, response))().catch((error: unknown) =>
        routes.failed(response, error),
      );
    },
  );
  server.maxConnections = CONNECTIONS_MAX;
  return server;
}

/** Creates the socket with mode 0600 from the start, so that other users can never connect. */
async function listenPrivately(server: Server, path: string): Promise<void> {
  const before = process.umask(0o177);
  let listening: Promise<void>;
  try {
    listening = once(server, () => server.listen(path), path);
  } finally {
    process.umask(before);
  }
  await listening;
  chmodSync(path, 0o600);
}

function portOf(server: Server): number {
  const address = server.address();
  return typeof address === 'object' && address ? address.port : 0;
}

const listenOn = (server: Server, { host, port }: Endpoint): Promise<void> =>
  once(server, () => server.listen(port, host), `${host}:${port}`);

function once(server: Server, listen: () => void, where: string): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once('error', (error) =>
      reject(
        new PresageError('CONFIG_INVALID', `cannot listen on ${where}: ${error.message}`, { where }, error),
      ),
    );
    server.once('listening', () => resolve());
    listen();
  });
}

function stop(server: Server): Promise<void> {
  return new Promise((resolve) => {
    const force = setTimeout(() => server.closeAllConnections(), CLOSE_MS);
    server.close(() => {
      clearTimeout(force);
      resolve();
    });
    server.closeIdleConnections();
  });
}
