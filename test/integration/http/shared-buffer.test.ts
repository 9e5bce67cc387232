import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { readIntoSharedBuffer, type SocketReader } from '../../../node/http/connections/shared-buffer.ts';

/** Without it a connection is heard like any other, as on a system of which Node tells less. */
const known = (socket: Socket, able: boolean): Socket => {
  const { _handle: handle } = socket as unknown as { _handle: object };
  if (!able) Object.defineProperty(handle, 'useUserBuffer', { value: undefined });
  return socket;
};

describe.each([{ able: true }, { able: false }])('a connection that is reader ($able)', ({ able }) => {
  let server: Server;
  let client: Socket;
  let reader: SocketReader;
  let received: string;
  beforeEach(async () => {
    received = '';
    server = createServer({ allowHalfOpen: true });
    const accepted = new Promise<void>((resolve) => {
      server.once('connection', (socket) => {
        reader = readIntoSharedBuffer(known(socket, able), server, (bytes, length) => {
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

  it('is read in order, stops and goes on, and hears the end', async () => {
    const text = Array.from({ length: 30_000 }, (_, n) => `${n},`).join('');
    client.write(text);
    await expect.poll(() => received.length, { timeout: 10_000 }).toBe(text.length);
    reader.socket.pause();
    // Whatever was read before it stopped has come by now.
    await new Promise((resolve) => setTimeout(resolve, 50));
    const before = received.length;
    client.write(text);
    await new Promise((resolve) => setTimeout(resolve, 100));
    if (able) expect(received.length).toBe(before);
    reader.socket.resume();
    const ended = once(reader.socket, 'end');
    client.end();
    await ended;
    expect(received).toBe(text + text);
    reader.socket.end('good bye');
    expect(String(await once(client, 'data'))).toBe('good bye');
  });

  it('is left to the listeners of its socket', async () => {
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

  it('counts for its server until it is closed', async () => {
    expect(await new Promise((resolve) => server.getConnections((_, count) => resolve(count)))).toBe(1);
    expect(reader.socket.remoteAddress).toBe('127.0.0.1');
    const closed = once(server, 'close');
    server.close();
    reader.socket.destroy();
    await closed;
  });
});
