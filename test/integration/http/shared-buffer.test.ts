import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { readIntoSharedBuffer } from '../../../node/http/messages/shared-buffer.ts';
import { freePort } from '../../support/ports.ts';
import { settled } from '../../support/step-clock.ts';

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
    let served: Socket;
    let leave: () => void;
    let received: string;
    beforeEach(async () => {
      received = '';
      server = createServer({ allowHalfOpen: true });
      const accepted = new Promise<void>((resolve) => {
        server.once('connection', (socket) => {
          served = socket;
          leave = readIntoSharedBuffer(withSupport(socket, supported), (bytes, length) => {
            received += bytes.toString('latin1', 0, length);
          });
          served.resume();
          resolve();
        });
      });
      server.listen(await freePort(), '127.0.0.1');
      await once(server, 'listening');
      client = connect((server.address() as AddressInfo).port, '127.0.0.1');
      await accepted;
    });
    afterEach(() => {
      client.destroy();
      served.destroy();
      server.close();
    });

    it('delivers all bytes in order across a pause and a half-close', async () => {
      const text = Array.from({ length: 30_000 }, (_, n) => `${n},`).join('');
      client.write(text);
      await expect.poll(() => received.length).toBe(text.length);
      served.pause();
      // Let reads from before the pause arrive.
      await settled();
      const before = received.length;
      await new Promise((written) => client.write(text, written));
      await settled();
      if (supported) expect(received.length).toBe(before);
      served.resume();
      const ended = once(served, 'end');
      client.end();
      await ended;
      expect(received).toBe(text + text);
      served.end('good bye');
      expect(String(await once(client, 'data'))).toBe('good bye');
    });

    it('emits data events after leave()', async () => {
      client.write('mine');
      await expect.poll(() => received).toBe('mine');
      leave();
      const parts: Buffer[] = [];
      served.on('data', (part: Buffer) => parts.push(part));
      for (const part of ['theirs, ', 'and theirs']) {
        client.write(part);
        await expect.poll(() => Buffer.concat(parts).toString().endsWith(part)).toBe(true);
      }
      await expect.poll(() => Buffer.concat(parts).toString()).toBe('theirs, and theirs');
      expect(received).toBe('mine');
    });
  },
);
