import { type IncomingMessage, ServerResponse } from 'node:http';
import type { HttpRequest, HttpResponse } from '../messages/messages.ts';
import { hasConnectionToken } from '../messages/sign-in.ts';
import { tunnelProtocols } from '../messages/upgrade.ts';

/** Whether a tunnel may follow a request. Other requests with Upgrade are served as ordinary ones. */
export function isHandshake({ httpVersion, headers, rawHeaders }: IncomingMessage): boolean {
  const hasBody = 'transfer-encoding' in headers || (headers['content-length'] ?? '0') !== '0';
  return httpVersion === '1.1' && !hasBody && tunnelProtocols({ rawHeaders }).length > 0;
}

/**
 * Passes a handshake to `handle` like any other request. The connection closes if the response ends, unless a sign-in
 * needs it for its next leg. `takeBack` must then read further requests.
 */
export function acceptUpgrade(
  message: IncomingMessage,
  early: Buffer,
  handle: (message: HttpRequest, response: HttpResponse) => void,
  takeBack: () => void,
): void {
  const { socket } = message;
  const response = new ServerResponse(message);
  response.shouldKeepAlive = early.length === 0 && hasConnectionToken(message.rawHeaders);
  response.assignSocket(socket);
  const drained = () => response.emit('drain');
  const failed = () => socket.destroy();
  // Ignore the idle timeout until the first byte is written. The wait for the head has its own timeouts.
  const written = socket.bytesWritten;
  const timedOut = () => socket.bytesWritten > written && socket.destroy();
  socket.on('drain', drained).on('error', failed).on('timeout', timedOut);
  response.once('finish', () => {
    if (!response.shouldKeepAlive || socket.destroyed) return socket.destroySoon();
    socket.off('drain', drained).off('error', failed).off('timeout', timedOut);
    response.detachSocket(socket);
    response.emit('close');
    takeBack();
  });
  socket.unshift(early);
  handle(message, response);
}
