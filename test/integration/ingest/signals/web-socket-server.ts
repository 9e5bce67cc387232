import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { Duplex } from 'node:stream';
import { freePort } from '../../../support/ports.ts';

export interface WebSocketClient {
  readonly request: IncomingMessage;
  send(text: string): void;
  /** Cuts the connection without a closing handshake, as a crash does. */
  cut(): void;
}

/** Starts a minimal WebSocket server (RFC 6455). It sends text frames and ignores all input except close frames. */
export async function webSocketServer(connected: (client: WebSocketClient) => void) {
  const open = new Set<Duplex>();
  const server = createServer((_, response) => response.writeHead(426).end());
  server.on('upgrade', (request, socket) => {
    const key = request.headers['sec-websocket-key'] ?? '';
    const accept = createHash('sha1').update(`${key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`).digest('base64');
    socket.write(
      `HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: ${accept}\r\n\r\n`,
    );
    open.add(socket);
    socket.on('error', () => undefined);
    socket.on('close', () => open.delete(socket));
    socket.on('data', (bytes: Buffer) => {
      // Complete the client's closing handshake.
      if ((bytes[0]! & 0x0f) === 8) socket.end(Buffer.from([0x88, 0]));
    });
    connected({ request, send: (text) => void socket.write(frame(text)), cut: () => socket.destroy() });
  });
  await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
  return {
    url: `ws://127.0.0.1:${(server.address() as AddressInfo).port}/subscribe`,
    async close() {
      for (const socket of open) socket.destroy();
      await new Promise<void>((resolve) => server.close(() => resolve()));
    },
  };
}

function frame(text: string): Buffer {
  const payload = Buffer.from(text);
  const head = payload.length < 126 ? Buffer.from([0x81, payload.length]) : Buffer.from([0x81, 126, 0, 0]);
  if (payload.length >= 126) head.writeUInt16BE(payload.length, 2);
  return Buffer.concat([head, payload]);
}
