import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { connect, createServer, TLSSocket } from 'node:tls';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { keepWritesShort } from '../../../node/http/listeners/short-writes.ts';
import { encryptsDuringWrite } from '../../../node/http/messages/eager-tls.ts';
import { WRITE_BYTES, writeBytesOf } from '../../../node/http/messages/write-lengths.ts';
import { freePort } from '../../support/ports.ts';
import { ONE } from './certificates.ts';

async function connection() {
  const server = createServer({ cert: ONE.certificate, key: ONE.key }).listen(await freePort(), '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  const client = connect({ host: '127.0.0.1', port, ca: ONE.certificate, servername: 'one.example' });
  const [socket] = (await once(server, 'secureConnection')) as [TLSSocket];
  onTestFinished(() => {
    client.destroy();
    server.close();
  });
  keepWritesShort(socket);
  return { socket, client };
}

describe('A TLS connection', () => {
  const LONG = 300_000;
  const queues = [[LONG], [10], [10, LONG], [LONG, 10], [LONG, LONG]];

  it.each(queues.flatMap((queue) => [10, LONG].map((first) => ({ first, queue }))))(
    'sends writes of $queue bytes that wait for one of $first',
    async ({ first, queue }) => {
      const { socket, client } = await connection();
      const pieces = [first, ...queue].map((length) => randomBytes(length));
      for (const piece of pieces) socket.write(piece);
      socket.end();
      expect((await buffer(client)).equals(Buffer.concat(pieces))).toBe(true);
    },
  );

  it('gets long writes for the bytes that it has sent, and not for those that wait', async () => {
    vi.useFakeTimers({ toFake: ['performance'] });
    onTestFinished(() => void vi.useRealTimers());
    const { socket, client } = await connection();
    const written = new Promise((resolve) => socket.write(Buffer.alloc(2 << 20), resolve));
    expect(writeBytesOf(socket)).toBe(WRITE_BYTES.short);
    client.resume();
    await written;
    expect(writeBytesOf(socket)).toBe(WRITE_BYTES.long);
    socket.end();
    await once(client, 'close');
  });
});

describe('The test of whether TLS encrypts during a write', () => {
  it('holds on this Node', async () => expect(await encryptsDuringWrite([10, WRITE_BYTES.long])).toBe(true));

  it('fails on one that encrypts later', async () => {
    const { _write } = TLSSocket.prototype;
    const late = vi.spyOn(TLSSocket.prototype, '_write').mockImplementation(function (
      this: TLSSocket,
      ...args
    ) {
      setImmediate(() => _write.apply(this, args));
    });
    onTestFinished(() => late.mockRestore());
    expect(await encryptsDuringWrite([10, WRITE_BYTES.long])).toBe(false);
  });
});
