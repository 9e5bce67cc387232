import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { rm, symlink, writeFile } from 'node:fs/promises';
import { connect as connectTcp, type Socket } from 'node:net';
import { join } from 'node:path';
import { connect } from 'node:tls';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { createCertificate, type TransferCertificate } from '../../../../node/http/transfer/certificate.ts';
import { startTransferThread } from '../../../../node/http/transfer/transfers.ts';
import { BlobFiles } from '../../../../node/storage/blobs/files.ts';
import type { Manifest } from '../../../../protocol/core/ports/blobs.ts';
import { collect } from '../../../contract/storage/blobs/contract.ts';
import { installed } from '../../../support/programs.ts';
import { until } from '../../p2p/network/cluster.ts';
import { chunksOf, fetchAll, introduce, manifestAt, openTransferPop, type TransferPop } from './pop.ts';

let server: TransferPop;
let client: TransferPop;
let manifest: Manifest;
const bytes = chunksOf(3);
beforeAll(async () => {
  [server, client] = await Promise.all([openTransferPop(1), openTransferPop(2)]);
  introduce(server, client);
  manifest = await manifestAt(server, await server.blobs.put(bytes));
});
afterAll(() => Promise.all([server.close(), client.close()]));

/** Sends `text` to the transfer port. Returns the response once it matches `enough` or the connection closes. */
function send(text: string, { certificate, key }: TransferCertificate, enough = /\n$/): Promise<string> {
  return new Promise((resolve) => {
    const { port } = server.transfers.address!;
    const socket = connect({ port, host: '127.0.0.1', cert: certificate, key, rejectUnauthorized: false });
    let received = '';
    const done = () => {
      socket.destroy();
      resolve(received);
    };
    socket.on('data', (data) => {
      received += data.toString('latin1');
      if (enough.test(received)) done();
    });
    socket.on('error', done).on('close', done);
    socket.write(text);
  });
}

const get = (path: string, fields: Record<string, string> = {}): string =>
  `GET ${path} HTTP/1.1\r\nHost: pop\r\n${Object.entries(fields)
    .map(([name, value]) => `${name}: ${value}\r\n`)
    .join('')}\r\n`;
const refusals = (code: string) => server.metrics.total('transfers_refused_total', { code });

describe('HttpsTransfers', () => {
  it.each([false, true])('fetches a complete blob (encrypted on disk: %s)', async (encrypted) => {
    await fetchAll(client, server, manifest, encrypted);
    expect((await collect(client.blobs.read(manifest.hash))).equals(bytes)).toBe(true);
    await client.blobs.delete(manifest.hash);
  });

  it('serves connections from its start, and frees the port when it closes', async () => {
    const pop = await openTransferPop(9);
    const address = { ...pop.transfers.address!, rejectUnauthorized: false };
    const sockets = [connect(address), connect(address)];
    await Promise.all(sockets.map((socket) => once(socket, 'secureConnect')));
    for (const socket of sockets) socket.destroy();
    await pop.close();
    await expect(once(connectTcp(address), 'connect')).rejects.toThrow('ECONNREFUSED');
  });

  it('compresses chunks that shrink, and verifies their plain bytes', async () => {
    const text = Buffer.alloc(2_500_000, 'a line of text\n');
    const hash = await server.blobs.put(text);
    await fetchAll(client, server, await manifestAt(server, hash));
    expect((await collect(client.blobs.read(hash))).equals(text)).toBe(true);
    const request = get(`/${hash}`, {
      authorization: `Bearer ${server.transfers.permit(client.pop, hash)}`,
      range: 'bytes=0-1048575',
      'accept-chunk-encoding': 'zstd',
    });
    expect(await send(request, client.certificate, /\r\n\r\n/)).toMatch(/Content-Length: \d{1,4}\r/);
  });

  it('fetches a blob again right after it was deleted', async () => {
    for (let round = 0; round < 3; round += 1) {
      await fetchAll(client, server, manifest);
      expect((await collect(client.blobs.read(manifest.hash))).equals(bytes)).toBe(true);
      await client.blobs.delete(manifest.hash);
    }
  });

  it.each([false, true])(
    'serves a chunk before the rest of the blob has arrived (encrypted on disk: %s)',
    async (encrypted) => {
      // The file of an earlier test may still be open.
      const manifest = await manifestAt(server, await server.blobs.put(chunksOf(encrypted ? 4 : 5)));
      const third = await openTransferPop(5);
      introduce(third, client);
      const assembler = await client.blobs.resume(manifest, { encrypted });
      const own = await third.blobs.resume(manifest);
      const token = client.transfers.permit(third.pop, manifest.hash);
      // This also starts the thread and connects it, which may take longer than an idle file stays open.
      await expect(third.transfers.fetch(client.pop, token, own.request(2))).rejects.toThrow();
      await client.transfers.fetch(
        server.pop,
        server.transfers.permit(client.pop, manifest.hash),
        assembler.request(1),
      );
      await third.transfers.fetch(client.pop, token, own.request(1));
      await expect(third.transfers.fetch(client.pop, token, own.request(2))).rejects.toMatchObject({
        code: 'CONTENT_MISSING',
      });
      await Promise.all([assembler.abort(), own.abort()]);
      await third.close();
    },
  );

  it('fetches a blob that is encrypted at its source', async () => {
    const secret = chunksOf(1);
    const hash = await server.blobs.put(secret, { encrypted: true });
    await fetchAll(client, server, await manifestAt(server, hash), true);
    expect((await collect(client.blobs.read(hash))).equals(secret)).toBe(true);
  });

  it.each([
    ['a blob that is evicted while it is opened', 'CONTENT_MISSING', (path: string) => `${path}.gone`],
    ['a disk error of the peer', 'PEER_REFUSED', (path: string) => path],
  ])('reports %s as %s', async (name, code, targetOf) => {
    const broken = await manifestAt(server, await server.blobs.put(Buffer.from(name)));
    const path = new BlobFiles(server.directory).path({ ...broken, encrypted: false });
    // The link is listed, but opening it fails: with ENOENT, or with ELOOP if it points to itself.
    await rm(path);
    await symlink(targetOf(path), path);
    await expect(fetchAll(client, server, broken)).rejects.toMatchObject({ code });
  });

  it('reports an unreachable port until a connection succeeds', async () => {
    const { fingerprint, address } = server.transfers;
    const stranger = await openTransferPop(4);
    introduce(server, stranger);
    const assembler = await stranger.blobs.resume(manifest);
    stranger.transfers.admit(server.pop, { fingerprint, addresses: ['/ip4/127.0.0.1/tcp/1'] });
    await expect(stranger.transfers.fetch(server.pop, '', assembler.request(0))).rejects.toMatchObject({
      code: 'TRANSFER_UNREACHABLE',
    });
    expect(stranger.transfers.problem(server.pop)).toBe('TRANSFER_UNREACHABLE');
    // Addresses are tried one after the other.
    const addresses = ['/ip4/127.0.0.1/tcp/1', `/ip4/127.0.0.1/tcp/${address!.port}`];
    stranger.transfers.admit(server.pop, { fingerprint, addresses });
    await expect(stranger.transfers.fetch(server.pop, '', assembler.request(0))).rejects.toMatchObject({
      code: 'TRANSFER_TOKEN',
    });
    expect(stranger.transfers.problem(server.pop)).toBeUndefined();
    await assembler.abort();
    await stranger.close();
  });

  it('restarts its thread after it has died', async () => {
    const threads: ReturnType<typeof startTransferThread>[] = [];
    const start = () => {
      threads.push(startTransferThread());
      return threads.at(-1)!;
    };
    const pop = await openTransferPop(3, { startThread: start });
    introduce(pop, server);
    expect(threads).toHaveLength(1);
    await threads[0]?.terminate();
    await until('the thread is replaced', () => threads.length === 2);
    await expect.poll(() => fetchAll(pop, server, manifest).then(() => true)).toBe(true);
    expect(pop.metrics.total('errors_total', { code: 'WORKER_FAILED' })).toBe(1);
    await pop.close();
  });

  it('refuses a dismissed peer until it is admitted again', async () => {
    const content = await manifestAt(server, await server.blobs.put(chunksOf(1)));
    await client.blobs.delete(manifest.hash);
    await fetchAll(client, server, manifest);
    // The thread takes its messages in order, so its reply shows that it has the earlier ones.
    const settled = () => server.transfers.receivers();
    server.transfers.dismiss(client.pop);
    await settled();
    expect(() => server.transfers.permit(client.pop, content.hash)).toThrow(
      expect.objectContaining({ code: 'PEER_UNKNOWN' }),
    );
    const assembler = await client.blobs.resume(content);
    await expect(client.transfers.fetch(server.pop, 'token', assembler.request(0))).rejects.toMatchObject({
      code: expect.stringMatching(/^TRANSFER_(IDENTITY|UNREACHABLE)$|^WIRE_TRUNCATED$/),
    });
    await assembler.abort();
    introduce(server, client);
    await settled();
    await fetchAll(client, server, content);
  });
});

describe('TransferServer', () => {
  const own = () => ({ authorization: `Bearer ${server.transfers.permit(client.pop, manifest.hash)}` });

  it('refuses a certificate that is in no peer record', async () => {
    expect(await send(get(`/${manifest.hash}`, own()), await createCertificate('stranger'))).toContain(
      'TRANSFER_IDENTITY',
    );
    await until('it is counted', () => refusals('TRANSFER_IDENTITY') > 0);
  });

  it.each([
    ['a forged token', () => ({ authorization: `Bearer ${'A'.repeat(32)}` }), 'TRANSFER_TOKEN'],
    ['no token', () => ({}), 'TRANSFER_TOKEN'],
    ['a range outside of the content', () => ({ ...own(), range: 'bytes=0-99999999' }), 'TRANSFER_RANGE'],
    ['a range that ends before it begins', () => ({ ...own(), range: 'bytes=9-3' }), 'TRANSFER_RANGE'],
    ['several ranges', () => ({ ...own(), range: 'bytes=0-1,4-5' }), 'TRANSFER_RANGE'],
    ['a body', () => ({ ...own(), 'content-length': '5' }), 'HTTP_MALFORMED'],
  ])('refuses %s', async (_what, fields, code) => {
    const before = refusals(code);
    expect(await send(get(`/${manifest.hash}`, fields()), client.certificate)).toContain(code);
    await until('it is counted', () => refusals(code) > before);
  });

  it('refuses a token for another blob, and a request for a missing blob', async () => {
    const other = '0'.repeat(64);
    expect(await send(get(`/${other}`, own()), client.certificate)).toContain('TRANSFER_TOKEN');
    const token = server.transfers.permit(client.pop, other as never);
    const asked = get(`/${other}`, { authorization: `Bearer ${token}` });
    expect(await send(asked, client.certificate)).toContain('CONTENT_MISSING');
  });

  it.runIf(installed('curl'))('serves a range to curl with the PoP’s own certificate', async () => {
    const file = join(server.directory, 'transfer.pem');
    await writeFile(file, server.certificate.certificate + server.certificate.key);
    const url = `https://127.0.0.1:${server.transfers.address!.port}/${manifest.hash}`;
    const { stdout, stderr } = spawnSync('curl', ['-sSk', '--cert', file, '-r', '1048570-1048590', url]);
    expect(stdout.equals(bytes.subarray(1048570, 1048591)), `${stderr}${stdout}`).toBe(true);
  });

  // This test runs last, because leftovers of the flood could evict the handshake of a later test.
  it('keeps serving despite stalled readers and a flood of unauthenticated connections', async () => {
    const { port } = server.transfers.address!;
    const { certificate: cert, key } = client.certificate;
    const sockets: Socket[] = Array.from({ length: 8 }, () => {
      const socket = connect({ port, host: '127.0.0.1', cert, key, rejectUnauthorized: false });
      socket.on('error', () => undefined).write(get(`/${manifest.hash}`, own()).repeat(20));
      return socket.pause();
    });
    // The kernel drops what exceeds the backlog of a busy listener, so the flood goes on until enough has arrived.
    await until('the oldest are closed', () => {
      for (let count = 0; count < 10; count += 1)
        sockets.push(connectTcp(port, '127.0.0.1').on('error', () => undefined));
      return refusals('PEER_BUSY') > 1_000;
    });
    await client.blobs.delete(manifest.hash);
    await fetchAll(client, server, manifest);
    for (const socket of sockets) socket.destroy();
  });
});
