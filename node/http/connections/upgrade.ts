import { request as httpRequest, IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { Readable } from 'node:stream';
import { PresageError } from '../../../protocol/errors.ts';
import { forEachLine, membersOf } from '../caching/fields.ts';
import type { ClientSocket, HttpRequest, HttpResponse } from './messages.ts';
import type { OriginCall, RawResponse } from './origin-call.ts';
import type { OriginDialer } from './origin-dialer.ts';

/** A protocol with an optional version (RFC 9110 §7.8). */
const PROTOCOL = /^[\w!#$%&'*+.^`|~-]+(?:\/[\w.-]+)?$/;
/** Protocols that would carry further requests past all checks of the edge. */
const CARRIES_HTTP = /^(?:h2c?|http2?|tls)\b/i;

export const upgradeFields = (protocols: string) => ['connection', 'Upgrade', 'upgrade', protocols];

/** Returns the protocols in Upgrade for which the edge opens a tunnel. */
export function tunnelProtocols({ rawHeaders }: Pick<HttpRequest, 'rawHeaders'>): string[] {
  const lines: string[] = [];
  forEachLine(rawHeaders, (name, value) => {
    if (name.toLowerCase() === 'upgrade') lines.push(value);
  });
  return membersOf(lines).filter((name) => PROTOCOL.test(name) && !CARRIES_HTTP.test(name));
}

/**
 * Lets Node's server hand over a connection only if a tunnel may follow. Other requests with Upgrade are served as
 * ordinary ones. Node 22.19 has no `shouldUpgradeCallback`.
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

function isHandshake({ httpVersion, headers, rawHeaders }: IncomingMessage): boolean {
  const hasBody = 'transfer-encoding' in headers || (headers['content-length'] ?? '0') !== '0';
  return httpVersion === '1.1' && !hasBody && tunnelProtocols({ rawHeaders }).length > 0;
}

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
  socket.on('error', () => socket.destroy());
  // The wait for the head has its own timeouts. Its first byte restarts the idle timeout.
  const written = socket.bytesWritten;
  socket.on('timeout', () => socket.bytesWritten > written && socket.destroy());
  socket.unshift(early);
  handle(message, response);
}

/** Sends a handshake on a connection of its own. undici would discard any response other than 101. */
export async function requestUpgrade(
  dialer: OriginDialer,
  { method, path, headers, signal }: OriginCall,
  protocols: readonly string[],
  timeoutMs: number,
): Promise<RawResponse> {
  const connection = await dialer.dial('http/1.1');
  if (signal?.aborted) connection.destroy();
  signal?.throwIfAborted();
  const request = httpRequest({
    method,
    path,
    createConnection: () => connection,
    // Without a length, Node would send an empty chunked body.
    headers: [
      ...headers,
      ...upgradeFields(protocols.join(', ')),
      ...(method === 'GET' ? [] : ['content-length', '0']),
    ],
  });
  // The signal must not reach the socket, because a tunnel outlives its request.
  const abort = () => request.destroy(signal?.reason);
  signal?.addEventListener('abort', abort);
  request.once('close', () => signal?.removeEventListener('abort', abort));
  const late = setTimeout(() => {
    request.destroy(new PresageError('ORIGIN_TIMEOUT', undefined, { proxyStatus: 'http_response_timeout' }));
  }, timeoutMs);
  return new Promise<RawResponse>((resolve, reject) => {
    const refuse = (socket: Socket) => {
      socket.destroy();
      reject(new PresageError('ORIGIN_PROTOCOL', 'the origin switched to a protocol that was not offered'));
    };
    request.on('error', reject);
    request.once('response', (body) => {
      if (body.statusCode === 101) return refuse(body.socket);
      body.once('close', () => connection.destroy());
      resolve({ statusCode: body.statusCode ?? 0, headers: body.rawHeaders, body, trailers: {} });
    });
    request.once('upgrade', (head, socket, early) => {
      const { upgrade: protocol = '' } = head.headers;
      if (!protocols.some((offered) => offered.toLowerCase() === protocol.toLowerCase()))
        return refuse(socket);
      socket.setNoDelay();
      socket.on('error', () => socket.destroy()).unshift(early);
      const tunnel = { socket, protocol };
      resolve({ statusCode: 101, headers: head.rawHeaders, body: Readable.from([]), trailers: {}, tunnel });
    });
    request.end();
  }).finally(() => clearTimeout(late));
}

/** Copies bytes in both directions, with backpressure. When one side closes, the other still gets the buffered bytes. */
export function splice(client: ClientSocket, origin: Socket, idleMs: number): void {
  for (const [from, to] of [
    [client, origin],
    [origin, client],
  ] as const) {
    from.setTimeout?.(idleMs, () => from.destroy());
    if (from.destroyed) to.destroy();
    else from.once('close', () => to.destroySoon()).pipe(to);
  }
}
