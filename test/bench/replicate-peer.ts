import { createHash } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { open, writeFile } from 'node:fs/promises';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { connect, createServer } from 'node:tls';
import type { BlobHash, PopId } from '../../protocol/core/ids.ts';
import type { Manifest } from '../../protocol/core/ports/blobs.ts';
import { seededRandom } from '../../protocol/core/ports/random.ts';
import { manifestAt, openTransferPop, pull } from '../integration/http/transfer/pop.ts';
import { startEdge } from '../support/edge-under-test.ts';
import { ObjectPeer } from './replicate-objects.ts';

/** One PoP of the benchmark `replicate`, in its own process. It replies to each message of its parent. */
const pop = await openTransferPop(Number(process.argv[2]));
const plainFile = join(pop.directory, 'plain');

/** The reference: a plain file over TLS, which the receiver hashes and writes. */
const plain = createServer(
  { cert: pop.certificate.certificate, key: pop.certificate.key, minVersion: 'TLSv1.3' },
  (socket) => {
    socket.on('error', () => undefined);
    createReadStream(plainFile, { highWaterMark: 256 * 1024 }).pipe(socket);
  },
);
await new Promise<void>((resolve) => plain.listen(0, '127.0.0.1', resolve));

async function receivePlain(port: number): Promise<void> {
  const file = await open(plainFile, 'w');
  const out = file.createWriteStream();
  const whole = createHash('sha256');
  const socket = connect({ host: '127.0.0.1', port, minVersion: 'TLSv1.3', rejectUnauthorized: false });
  socket.on('data', (data: Buffer) => {
    whole.update(data);
    if (out.write(data)) return;
    socket.pause();
    out.once('drain', () => socket.resume());
  });
  await new Promise<void>((resolve, reject) => {
    socket.on('error', reject);
    socket.on('end', () => out.end(resolve));
  });
  whole.digest('hex');
}

const objects = new ObjectPeer(pop.directory, pop.certificate);
const orders = {
  join: (operatorKey: string, bootstrap: readonly string[]) => objects.join(operatorKey, bootstrap),
  createObjects: (count: number) => objects.create(count),
  fetchObjects: (count: number) => objects.fetch(count),
  serveTar: () => objects.serveTar(),
  receiveTar: (port: number) => objects.receiveTar(port),
  /** Creates a blob, and a file with the same bytes for the reference. */
  async content(bytes: number): Promise<Manifest> {
    const random = seededRandom(bytes);
    const body = Buffer.alloc(bytes);
    for (let at = 0; at + 4 <= bytes; at += 4) body.writeUInt32LE(random.uint32(), at);
    await writeFile(plainFile, body);
    return manifestAt(pop, await pop.blobs.put(body));
  },
  async admit(peer: PopId, fingerprint: string, port: number): Promise<void> {
    pop.transfers.admit(peer, { fingerprint, addresses: [`/ip4/127.0.0.1/tcp/${port}`] });
  },
  permit: async (peer: PopId, hash: BlobHash): Promise<string> => pop.transfers.permit(peer, hash),
  /** Fetches a blob, syncs it to disk, and deletes it. */
  async fetch(peer: PopId, token: string, manifest: Manifest): Promise<void> {
    await pull(pop, peer, token, manifest);
    await pop.blobs.delete(manifest.hash);
  },
  plain: receivePlain,
  /** Starts an edge, to serve clients during transfers. Returns its port. */
  edge: async (origin: string): Promise<number> => (await startEdge({ origin })).port,
  /** Returns the CPU seconds used so far. */
  async cpu(): Promise<number> {
    const { user, system } = process.cpuUsage();
    return (user + system) / 1e6;
  },
};
export type Orders = typeof orders;

process.on('message', async ([name, ...values]: [keyof Orders, ...unknown[]]) => {
  const order = orders[name] as (...values: unknown[]) => Promise<unknown>;
  process.send?.({ value: await order(...values) });
});
process.on('disconnect', () => void pop.close().then(() => process.exit(0)));
process.send?.({
  value: {
    pop: pop.pop,
    fingerprint: pop.transfers.fingerprint,
    port: pop.transfers.address?.port,
    plainPort: (plain.address() as AddressInfo).port,
  },
});
