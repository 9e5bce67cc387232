import type { Socket } from 'node:net';
import { createServer } from 'node:tls';
import type { Limit } from '../../../protocol/core/ports/metrics.ts';
import { Certificates, contextOptions, type EdgeTls } from '../tls/certificates.ts';
import { keepWritesShort } from './short-writes.ts';

/** Starts TLS on an accepted connection, and closes the connection if that fails. */
export type Handshake = (accepted: Socket) => void;

export interface HandshakeDeps {
  readonly timeout: Limit;
  readonly established: (socket: Socket, accepted: Socket) => void;
}

/** Returns a handshake for TLS 1.2 and 1.3, in which ALPN chooses HTTP/2 or HTTP/1.1. */
export function tlsHandshake(tls: EdgeTls, { timeout, established }: HandshakeDeps): Handshake {
  const certificates = new Certificates(tls);
  const server = createServer({
    ...contextOptions(tls),
    // Unknown names get the default certificate. Without others, no handshake needs to pause for the choice.
    SNICallback: tls.others?.length ? (name, chosen) => chosen(null, certificates.of(name)) : undefined,
    ALPNProtocols: ['h2', 'http/1.1'],
    handshakeTimeout: timeout.max,
    ticketKeys: tls.ticketKeys && Buffer.from(tls.ticketKeys),
  });
  server.on('secureConnection', (socket) => {
    // HTTP/2 limits its writes by itself.
    if (socket.alpnProtocol !== 'h2') keepWritesShort(socket);
    established(socket, underlying(socket));
  });
  server.on('tlsClientError', ({ code }: NodeJS.ErrnoException, socket) => {
    if (code === 'ERR_TLS_HANDSHAKE_TIMEOUT') timeout.reject();
    socket.destroy();
  });
  return (accepted) => server.emit('connection', accepted);
}

/** The socket that a TLS socket wraps. Node does not document it. */
const underlying = (socket: Socket): Socket => (socket as Socket & { _parent: Socket })._parent;
