import { createServer, type IncomingMessage, type Server, ServerResponse, STATUS_CODES } from 'node:http';
import type { Socket } from 'node:net';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Metrics } from '../../../protocol/core/ports/metrics.ts';
import type { Memory } from '../../platform/memory.ts';
import { whoContinues } from '../messages/expectation.ts';
import {
  HEADER_BYTES_MAX,
  type HttpRequest,
  type HttpResponse,
  hasBody,
  problemDetails,
  SAFE_METHODS,
} from '../messages/messages.ts';
import {
  REQUEST_BYTES,
  type Refused,
  type ServedConnection,
  type SlowPath,
  WAITING_BYTES,
} from '../messages/served-connection.ts';
import { heldFor } from '../messages/stopwatch.ts';
import { declareTimeouts, HEADERS_TIMEOUT_MS, type Timeouts } from '../messages/timeouts.ts';
import type { Transit } from '../messages/transit.ts';
import { connectPaced, stopParsing } from './paced-parser.ts';
import { startInTurn, waitingOn } from './pipelining.ts';
import { pump } from './pump.ts';
import { feed, restoreMethod } from './purge-methods.ts';
import { withEscapedTarget } from './request-head.ts';
import { acceptUpgrade, isHandshake } from './upgrade.ts';

/** Interval at which Node checks the header timeout, real ms. */
const CHECKING_INTERVAL_MS = 2_000;

export interface NodeServerDeps {
  readonly clock: Clock;
  readonly metrics: Metrics;
  readonly memory: Memory;
  /** Handles a request over HTTP/1.1 or HTTP/2. */
  readonly handle: (message: HttpRequest, response: HttpResponse) => void;
  readonly refused: Refused;
}

/** The slow path, with Node's HTTP/1.1 server, which does not listen itself. */
export class NodeServer implements SlowPath {
  readonly handle: NodeServerDeps['handle'];
  readonly #retired = new WeakSet<Socket>();
  readonly #createServer: () => Server;
  /** Created for the first connection, because it starts a real timer, which a simulated PoP must not have. */
  #http1: Server | undefined;

  /** @param clientTimeoutMs idle timeout of connections, real ms */
  constructor(clientTimeoutMs: number, deps: NodeServerDeps) {
    const timeouts = declareTimeouts(deps.metrics, clientTimeoutMs);
    this.handle = deps.handle;
    this.#createServer = () => http1Server(timeouts, this.#retired, deps);
  }

  takeOver(socket: Socket, bytes: Buffer, isRetired: boolean): ServedConnection {
    if (isRetired) this.#retired.add(socket);
    this.#http1 ??= this.#createServer();
    feed(this.#http1, socket, withEscapedTarget(bytes));
    return {
      get idle() {
        return !responseOn(socket);
      },
      get load() {
        const { method } = responseOn(socket)?.req ?? {};
        const bytes =
          socket.writableLength + (method ? REQUEST_BYTES : 0) + WAITING_BYTES * waitingOn(socket);
        return { bytes, hasWrite: method !== undefined && !SAFE_METHODS.has(method) };
      },
      retire: () => this.#retired.add(socket),
    };
  }

  /** Stops the timer that checks timeouts. Call it after the last connection has closed. */
  close(): void {
    this.#http1?.close();
  }
}

/** Node does not count the bytes of a body with Content-Length, so extents can go to the socket behind its back. */
class PumpingResponse<Request extends IncomingMessage>
  extends ServerResponse<Request>
  implements HttpResponse
{
  get takesExtents(): boolean {
    return this.socket !== null && !this.chunkedEncoding;
  }

  writeExtent(transit: Transit): void {
    this.flushHeaders();
    pump(this.req.socket, '', transit);
  }
}

function http1Server(timeouts: Timeouts, retired: WeakSet<Socket>, deps: NodeServerDeps): Server {
  const options = {
    maxHeaderSize: HEADER_BYTES_MAX,
    headersTimeout: HEADERS_TIMEOUT_MS,
    // A large body may take any time. `Upload` checks its progress.
    requestTimeout: 0,
    connectionsCheckingInterval: CHECKING_INTERVAL_MS,
    keepAliveTimeout: timeouts.idle.max,
    // Skips stream events for requests without a body, which saves about 15% of the cost of a hit.
    optimizeEmptyRequests: true,
    // The edge rejects a missing Host itself, with an error code.
    requireHostHeader: false,
    shouldUpgradeCallback: isHandshake,
    ServerResponse: PumpingResponse,
  };
  const server = createServer(options, (message, response) => {
    if (retired.has(message.socket)) response.shouldKeepAlive = false;
    restoreMethod(message, response);
    if (response.socket) return deps.handle(message, response);
    const arrival = { at: deps.clock.monotonic(), waited: {} };
    deps.memory.took(WAITING_BYTES);
    startInTurn(response, () =>
      deps.handle(
        Object.assign(message, { arrival: heldFor('client', arrival, deps.clock.monotonic()) }),
        response,
      ),
    );
  });
  server.on('checkContinue', (message, response) => {
    if (!hasBody(message) || whoContinues(message) !== 'origin') response.writeContinue();
    server.emit('request', message, response);
  });
  server.setTimeout(timeouts.idle.max, (socket) => {
    const response = responseOn(socket);
    // Ignore the idle timeout while a response is awaited. That wait has its own timeouts, which may be longer.
    if (response?.headersSent === false && response.req.complete && socket.writableLength === 0) {
      socket.setTimeout(timeouts.idle.max);
      return;
    }
    timeouts.idle.reject();
    socket.destroy();
  });
  server.on('clientError', (error: NodeJS.ErrnoException, socket: Socket) => {
    if (error.code?.endsWith('_TIMEOUT')) timeouts.head.reject();
    onClientError(error, socket, deps);
  });
  server.on('upgrade', (message: IncomingMessage, socket: Socket, parsed: Buffer) => {
    // Copy the bytes, because the next read of any connection overwrites them.
    const early = Buffer.concat([parsed, stopParsing(socket)]);
    // A handshake cannot be pipelined behind a response in progress.
    if (responseOn(socket)) socket.destroy();
    else acceptUpgrade(message, early, deps.handle, () => connectPaced(server, socket));
  });
  // This event makes Node start to check the header timeout.
  server.emit('listening');
  return server;
}

/** The response that Node's HTTP/1.1 server is sending on a connection. Node does not document it. */
const responseOn = (socket: Socket): ServerResponse | undefined =>
  (socket as Socket & { _httpMessage?: ServerResponse | null })._httpMessage ?? undefined;

/** Responds to input that could not be parsed, or closes the connection if a response would be unsafe. */
function onClientError(error: NodeJS.ErrnoException, socket: Socket, deps: NodeServerDeps): void {
  // An error response would corrupt a response in progress. Node's default handler makes the same check.
  const begun = responseOn(socket)?.headersSent === true;
  if (begun || !socket.writable || error.code === 'ECONNRESET') {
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
  // Refuse a target that starts with two slashes, which would redirect to another host.
  return /^\S+ (\/(?![/\\])[!-~]*) /.exec(escaped.toString('latin1'))?.[1];
}
