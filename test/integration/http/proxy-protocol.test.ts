import { connect } from 'node:net';
import { Duplex, PassThrough } from 'node:stream';
import { text } from 'node:stream/consumers';
import { connect as connectTls } from 'node:tls';
import { describe, expect, it, onTestFinished } from 'vitest';
import { Listeners } from '../../../node/http/listeners/listeners.ts';
import { parseProxyHeader } from '../../../node/http/listeners/proxy-protocol.ts';
import { systemClock } from '../../../node/platform/clock.ts';
import { ampleMachine } from '../../support/memory.ts';
import { CountingMetrics } from '../../support/step-clock.ts';
import { ONE } from './certificates.ts';

const binary = (hex: string) => Buffer.from(`0d0a0d0a000d0a515549540a${hex.replaceAll(' ', '')}`, 'hex');
const V1 = Buffer.from('PROXY TCP4 192.0.2.7 192.0.2.1 4711 80\r\n');
const HEADERS: [string, Buffer, string][] = [
  ['version 1', V1, '192.0.2.7'],
  ['version 1 with IPv6', Buffer.from('PROXY TCP6 2001:db8::7 ::1 4711 80\r\n'), '2001:db8::7'],
  ['version 2 with an extension', binary('21 11 0010 c0000208 c0000201 1267 0050 04000100'), '192.0.2.8'],
  ['a health check', binary('20 00 0000'), '127.0.0.1'],
  ['no header', Buffer.alloc(0), '127.0.0.1'],
];

/** Sends a header in one packet with the next bytes. The body of the response is the address of the client. */
async function exchange(header: Buffer, { isSecure = false, isTrusted = true }): Promise<string> {
  const listeners = new Listeners(
    { clientTimeoutMs: 60_000, maxConnections: 8 },
    {
      ...ampleMachine(),
      memoryBytes: 2 ** 29,
      clock: systemClock,
      metrics: new CountingMetrics(),
      isFront: () => isTrusted,
      receive: () => undefined,
      refused: () => undefined,
      handle: ({ socket }, response) => response.end(socket.remoteAddress),
    },
  );
  onTestFinished(() => listeners.close());
  const [bound] = await listeners.apply({
    listeners: [{ host: '127.0.0.1', port: 0, secure: isSecure }],
    tls: ONE,
  });
  const socket = connect(bound as { host: string; port: number }).on('error', () => undefined);
  const writable = new PassThrough();
  writable.once('data', (first: Buffer) => {
    socket.write(Buffer.concat([header, first]));
    writable.pipe(socket);
  });
  const plain = Duplex.from({ readable: socket, writable } as never);
  const client = isSecure ? connectTls({ socket: plain, rejectUnauthorized: false }) : plain;
  client.write('GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n');
  return text(client);
}

describe('The PROXY protocol', () => {
  it.each(HEADERS)('accepts %s, with and without TLS', async (_name, header, address) => {
    for (const isSecure of [false, true])
      expect(await exchange(header, { isSecure })).toContain(`\r\n\r\n${address}`);
    for (let length = 1; length < header.length; length++)
      expect(parseProxyHeader(header.subarray(0, length))).toBe('incomplete');
  });

  it('is refused from other addresses', async () => {
    expect(await exchange(V1, { isTrusted: false })).toMatch(/^HTTP\/1.1 400/);
  });

  it('rejects malformed headers', () => {
    const lines = ['PROXY TCP4 ::1 ::1 1 1\r\n', 'PROXY TCP4 1.2.3.4\r\n', 'PROXY '.repeat(20)];
    for (const bytes of [
      ...lines.map((line) => Buffer.from(line)),
      binary('31 11 0000'),
      binary('21 21 0001 00'),
    ])
      expect(parseProxyHeader(bytes)).toBe('malformed');
  });
});
