import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { readIntoSharedBuffer, type SocketReader } from '../../../node/http/connections/shared-buffer.ts';

/** Unless `supported`, hides `useUserBuffer` to force the fallback to `data` events. */
const withSupport = (socket: Socket, supported: boolean): Socket => {
  const { _handle: handle } = socket as unknown as { _handle: object };
  if (!supported) Object.defineProperty(handle, 'useUserBuffer', { value: undefined });
  return socket;
};

describe.each([{ supported: true }, { supported: false }])(
  'readIntoSharedBuffer (supported: $supported)',
  ({ supported }) => {
    let server: Server;
    let client: Socket;
    let reader: SocketReader;
    let received: string;
    beforeEach(async () => {
      received = '';
      server = createServer({ allowHalfOpen: true });
      const accepted = new Promise<void>((resolve) => {
        server.once('connection', (socket) => {
          reader = readIntoSharedBuffer(withSupport(socket, supported), server, (bytes, length) => {
            received += bytes.toString('latin1', 0, length);
          });
          reader.socket.resume();
          resolve();
        });
      });
      server.listen(0, '127.0.0.1');
      await once(server, 'listening');
      client = connect((server.address() as AddressInfo).port, '127.0.0.1');
      await accepted;
    });
    afterEach(() => {
      client.destroy();
      reader.socket.destroy();
      server.close();
    });

    it('delivers all bytes in order across a pause and a half-close', async () => {
      const text = Array.from({ length: 30_000 }, (_, n) => `${n},`).join('');
      client.write(text);
      await expect.poll(() => received.length, { timeout: 10_000 }).toBe(text.length);
      reader.socket.pause();
      // Let reads from before the pause arrive.
      await new Promise((resolve) => setTimeout(resolve, 50));
      const before = received.length;
      client.write(text);
      await new Promise((resolve) => setTimeout(resolve, 100));
      if (supported) expect(received.length).toBe(before);
      reader.socket.resume();
      const ended = once(reader.socket, 'end');
      client.end();
      await ended;
      expect(received).toBe(text + text);
      reader.socket.end('good bye');
      expect(String(await once(client, 'data'))).toBe('good bye');
    });

    it('emits data events after leave()', async () => {
      client.write('mine');
      await expect.poll(() => received).toBe('mine');
      reader.leave();
      const parts: Buffer[] = [];
      reader.socket.on('data', (part: Buffer) => parts.push(part));
      for (const part of ['theirs, ', 'and theirs']) {
        client.write(part);
        await new Promise((resolve) => setTimeout(resolve, 20));
      }
      await expect.poll(() => Buffer.concat(parts).toString()).toBe('theirs, and theirs');
      expect(received).toBe('mine');
    });

    it('counts as a connection of its server until it closes', async () => {
      expect(await new Promise((resolve) => server.getConnections((_, count) => resolve(count)))).toBe(1);
      expect(reader.socket.remoteAddress).toBe('127.0.0.1');
      const closed = once(server, 'close');
      server.close();
      reader.socket.destroy();
      await closed;
    });
  },
);
