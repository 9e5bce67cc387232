import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import { createServer, type Server, type TLSSocket } from 'node:tls';
import { zstdCompressSync } from 'node:zlib';
import { afterEach, describe, expect, it } from 'vitest';
import { createCertificate, fingerprintOf } from '../../../../node/http/transfer/certificate.ts';
import { PeerConnection } from '../../../../node/http/transfer/connection.ts';
import type { BlobHash } from '../../../../protocol/core/ids.ts';
import { freePort } from '../../../support/ports.ts';

const peer = await createCertificate('peer');
const own = await createCertificate('own');
const fingerprint = fingerprintOf(new X509Certificate(peer.certificate));
const CONTENT = 'ab'.repeat(32) as BlobHash;
const LENGTH = 100_000;

const open: (Server | TLSSocket | PeerConnection)[] = [];
afterEach(() => {
  for (const one of open.splice(0)) 'destroy' in one ? one.destroy() : one.close();
});

/** Connects to a fake peer that calls `answer` for each request, with its number. */
async function connectTo(
  answer: (socket: TLSSocket, turn: number) => void,
  expected = fingerprint,
): Promise<PeerConnection> {
  const server = createServer({ cert: peer.certificate, key: peer.key }, (socket) => {
    open.push(socket);
    let turn = 0;
    socket.on('error', () => undefined);
    socket.on('data', (bytes) => {
      for (const _ of bytes.toString('latin1').matchAll(/^GET /gm)) answer(socket, turn++);
    });
  });
  open.push(server);
  await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
  const address = { host: '127.0.0.1', port: (server.address() as AddressInfo).port };
  const connection = await PeerConnection.open(address, {
    fingerprint: expected,
    own,
    timeouts: { silenceMs: 300, chunkMs: 1_000 },
  });
  open.push(connection);
  return connection;
}

const head = (length: number, status = '206 Partial Content') =>
  `HTTP/1.1 ${status}\r\nContent-Length: ${length}\r\n\r\n`;
const fill = (letter: string, length = LENGTH) => Buffer.alloc(length, letter);

/** Fetches two ranges concurrently. Returns a summary of each body, or its error code. */
async function fetchTwo(connection: PeerConnection): Promise<readonly string[]> {
  const fetch = async (start: number) => {
    let received = '';
    const accept = async (bytes: Buffer) => {
      received = `${bytes.length} ${[...new Set(bytes.toString('latin1'))].join('')}`;
    };
    try {
      await connection.fetch({ content: CONTENT, token: 'token', start, length: LENGTH, accept });
      return received;
    } catch (error) {
      return (error as { code: string }).code;
    }
  };
  return Promise.all([fetch(0), fetch(LENGTH)]);
}

describe('PeerConnection', () => {
  it('matches each body to its request, however the bytes are split', async () => {
    const connection = await connectTo(async (socket, turn) => {
      if (turn > 0) return;
      const sent = Buffer.concat([
        ...[Buffer.from(head(LENGTH)), fill('a')],
        ...[Buffer.from(head(LENGTH)), fill('b')],
      ]);
      for (let at = 0, step = 1; at < sent.length; at += step, step = (step * 7) % 30_011)
        await new Promise((resolve) => socket.write(sent.subarray(at, at + step), resolve));
    });
    expect(await fetchTwo(connection)).toEqual([`${LENGTH} a`, `${LENGTH} b`]);
  });

  it('rejects a peer that presents an unexpected certificate', async () => {
    await expect(connectTo(() => undefined, 'cd'.repeat(32))).rejects.toMatchObject({
      code: 'TRANSFER_IDENTITY',
    });
  });

  it('reports the error code of a refusal and continues with the next request', async () => {
    const connection = await connectTo((socket, turn) => {
      const text = 'CONTENT_MISSING It is gone.\n';
      if (turn === 0) socket.write(head(text.length, '404 Not Found') + text);
      else socket.write(Buffer.concat([Buffer.from(head(LENGTH)), fill('b')]));
    });
    expect(await fetchTwo(connection)).toEqual(['CONTENT_MISSING', `${LENGTH} b`]);
  });

  it.each([
    ['a body that is longer than its Content-Length', fill('a', LENGTH + 50), LENGTH, 'WIRE_TRAILING'],
    ['a body of the wrong length', fill('a', 50), 50, 'CONTENT_MISMATCH'],
    ['an oversized head', Buffer.alloc(9_000, 'HTTP/1.1 206 '), undefined, 'WIRE_TOO_LARGE'],
  ])('disconnects a peer that sends %s', async (_what, body, length, code) => {
    const connection = await connectTo((socket, turn) => {
      if (turn === 0)
        socket.write(length === undefined ? body : Buffer.concat([Buffer.from(head(length)), body]));
    });
    expect((await fetchTwo(connection)).at(-1)).toBe(code);
    expect(connection.isOpen).toBe(false);
  });

  it.each([
    ['closes in the middle of a body', (socket: TLSSocket) => void socket.end(), 'WIRE_TRUNCATED'],
    ['falls silent in the middle of a body', () => undefined, 'PEER_TIMEOUT'],
    [
      'sends a byte now and then',
      (socket: TLSSocket) => {
        const timer = setInterval(() => socket.write('a'), 50);
        socket.on('close', () => clearInterval(timer));
      },
      'PEER_TIMEOUT',
    ],
  ])('disconnects a peer that %s', async (_what, next, code) => {
    const connection = await connectTo((socket, turn) => {
      if (turn === 0) socket.write(head(LENGTH) + 'a'.repeat(500), () => next(socket));
    });
    expect(await fetchTwo(connection)).toEqual([code, code]);
  });

  it('rejects a compressed chunk that expands beyond the requested length', async () => {
    const connection = await connectTo((socket, turn) => {
      const body = zstdCompressSync(fill('a', turn === 0 ? 10 * LENGTH : LENGTH));
      socket.write(head(body.length, '206 Partial Content\r\nChunk-Encoding: zstd'));
      socket.write(body);
    });
    expect(await fetchTwo(connection)).toEqual(['CONTENT_MISMATCH', `${LENGTH} a`]);
  });
});
