import { request as httpRequest } from 'node:http';
import type { Socket } from 'node:net';
import { Readable } from 'node:stream';
import { PresageError } from '../../../protocol/errors.ts';
import type { OriginCall, RawResponse } from '../messages/origin-call.ts';
import { upgradeFields } from '../messages/upgrade.ts';
import type { OriginDialer } from './dialer.ts';

/** Sends a handshake on a connection of its own, which may become a tunnel. */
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
  const abort = () => request.destroy(signal?.reason as Error);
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
