import { request as httpRequest, IncomingMessage, ServerResponse } from 'node:http';
import { request as httpsRequest } from 'node:https';
import { isIP, type Socket } from 'node:net';
import { Readable } from 'node:stream';
import { urlToHttpOptions } from 'node:url';
import { PresageError } from '../../../protocol/errors.ts';
import type { HttpRequest, HttpResponse } from './messages.ts';

export const UPGRADE_FIELDS = ['connection', 'Upgrade', 'upgrade', 'websocket'];

/**
 * Lets Node's server hand over a connection only for a WebSocket handshake. Other upgrades are served as ordinary
 * requests, because a tunnel with h2c would bypass all checks of the edge. Node 22.19 has no `shouldUpgradeCallback`.
 */
export class UpgradableMessage extends IncomingMessage {
  /** Set by Node's parser, and first by the constructor of the base class. */
  declare offersUpgrade: boolean;

  set upgrade(offered: boolean) {
    this.offersUpgrade = offered;
  }

  get upgrade(): boolean {
    return this.offersUpgrade && (this.method === 'CONNECT' || isHandshake(this));
  }
}

/** RFC 6455 §4.1. */
function isHandshake({ method, httpVersion, headers }: IncomingMessage): boolean {
  const hasBody = 'transfer-encoding' in headers || (headers['content-length'] ?? '0') !== '0';
  return method === 'GET' && httpVersion === '1.1' && !hasBody && namesWebSocket(headers.upgrade);
}

const namesWebSocket = (protocols = ''): boolean =>
  protocols.split(',').some((name) => name.trim().toLowerCase() === 'websocket');

/** Passes a handshake to `handle` like any other request. The connection closes if the response ends. */
export function acceptUpgrade(
  message: IncomingMessage,
  early: Buffer,
  handle: (message: HttpRequest, response: HttpResponse) => void,
): void {
  const { socket } = message;
  const response = new ServerResponse(message);
  response.shouldKeepAlive = false;
  response.assignSocket(socket);
  response.once('finish', () => socket.destroySoon());
  socket.on('drain', () => response.emit('drain'));
  for (const event of ['error', 'timeout']) socket.on(event, () => socket.destroy());
  socket.unshift(early);
  handle(message, response);
}

interface Handshake {
  readonly path: string;
  /** `[name, value, …]`. */
  readonly headers: readonly string[];
  readonly signal: AbortSignal | null;
}

interface HandshakeResponse {
  readonly statusCode: number;
  readonly headers: string[];
  readonly body: Readable;
  readonly trailers: Record<string, string>;
  readonly tunnel?: Socket;
}

/** Sends a WebSocket handshake on a connection of its own. undici would discard any response other than 101. */
export function requestUpgrade(
  origin: string,
  { path, headers, signal }: Handshake,
  timeoutMs: number,
): Promise<HandshakeResponse> {
  const url = urlToHttpOptions(new URL(origin));
  const name = url.hostname ?? '';
  const request = (url.protocol === 'https:' ? httpsRequest : httpRequest)({
    ...{ ...url, path, agent: false, timeout: timeoutMs },
    headers: [...headers, ...UPGRADE_FIELDS],
    // Verify the certificate against the origin's host name, which may differ from Host.
    servername: isIP(name) ? '' : name,
  });
  // The signal must not reach the socket, because a tunnel outlives its request.
  const abort = () => request.destroy(signal?.reason);
  signal?.addEventListener('abort', abort);
  request.once('close', () => signal?.removeEventListener('abort', abort));
  request.once('timeout', () => request.destroy(new PresageError('ORIGIN_TIMEOUT')));
  return new Promise((resolve, reject) => {
    const refuse = (socket: Socket) => {
      socket.destroy();
      reject(new PresageError('ORIGIN_PROTOCOL', 'the origin switched to another protocol than WebSocket'));
    };
    request.on('error', reject);
    request.once('response', (body) => {
      if (body.statusCode === 101) return refuse(body.socket);
      resolve({ statusCode: body.statusCode ?? 0, headers: body.rawHeaders, body, trailers: {} });
    });
    request.once('upgrade', (head, tunnel, early) => {
      if (!namesWebSocket(head.headers.upgrade)) return refuse(tunnel);
      tunnel.setNoDelay();
      tunnel.on('error', () => tunnel.destroy()).unshift(early);
      resolve({ statusCode: 101, headers: head.rawHeaders, body: Readable.from([]), trailers: {}, tunnel });
    });
    request.end();
  });
}

/** Copies bytes in both directions, with backpressure. When one side closes, the other still gets the buffered bytes. */
export function splice(client: Socket, origin: Socket, idleMs: number): void {
  for (const [from, to] of [
    [client, origin],
    [origin, client],
  ] as const) {
    from.setTimeout(idleMs, () => from.destroy());
    if (from.destroyed) to.destroy();
    else from.once('close', () => to.destroySoon()).pipe(to);
  }
}
