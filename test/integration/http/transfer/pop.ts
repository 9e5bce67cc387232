import { randomBytes } from 'node:crypto';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createCertificate, type TransferCertificate } from '../../../../node/http/transfer/certificate.ts';
import { HttpsTransfers, type TransferDeps } from '../../../../node/http/transfer/transfers.ts';
import { systemClock } from '../../../../node/platform/clock.ts';
import type { BlobHash, PopId } from '../../../../protocol/core/ids.ts';
import { type Blobs, CHUNK_BYTES, type Manifest } from '../../../../protocol/core/ports/blobs.ts';
import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import { openListedBlobs } from '../../../support/blob-store.ts';
import { silentLog } from '../../../support/step-clock.ts';
import { popOf } from '../../../unit/purge/invalidation/pops.ts';
import { type Recorder, recorder } from '../../p2p/network/cluster.ts';

/** Blobs and transfers of a PoP, without the rest of it. */
export interface TransferPop {
  readonly pop: PopId;
  readonly certificate: TransferCertificate;
  readonly directory: string;
  readonly encryptionKey: Uint8Array;
  readonly blobs: Blobs;
  readonly transfers: HttpsTransfers;
  readonly metrics: Recorder;
  close(): Promise<void>;
}

export async function openTransferPop(
  number: number,
  more: Pick<TransferDeps, 'startThread'> = {},
): Promise<TransferPop> {
  const directory = await mkdtemp(join(tmpdir(), 'presage-transfer-'));
  const encryptionKey = Uint8Array.from(randomBytes(32));
  const certificate = await createCertificate(`pop${number}`);
  const metrics = recorder();
  const deps = { log: silentLog, metrics };
  const blobs = await openListedBlobs(
    { directory, encryptionKey, budgetBytes: 2 ** 32, memoryBytes: 0, maxObjectBytes: 2 ** 31 },
    { ...deps, random: seededRandom(number) },
  );
  const transfers = await HttpsTransfers.start(
    {
      directories: [directory],
      table: blobs.table.memory,
      encryptionKey,
      certificate,
      listen: { host: '127.0.0.1', port: 0 },
    },
    { ...deps, clock: systemClock, roundTripMs: () => undefined, ...more },
  );
  return {
    pop: popOf(number),
    certificate,
    directory,
    encryptionKey,
    blobs,
    transfers,
    metrics,
    async close() {
      await transfers.close();
      await blobs.close();
      await rm(directory, { recursive: true, force: true });
    },
  };
}

/** Admits two PoPs to each other's transfer ports. */
export function introduce(one: TransferPop, other: TransferPop): void {
  for (const [a, b] of [
    [one, other],
    [other, one],
  ] as const) {
    const { port } = b.transfers.address!;
    const { fingerprint } = b.transfers;
    a.transfers.admit(b.pop, { fingerprint, addresses: [`/ip4/127.0.0.1/tcp/${port}`] });
  }
}

export async function manifestAt({ blobs }: TransferPop, hash: BlobHash): Promise<Manifest> {
  return { hash, size: blobs.size(hash) ?? 0, chunks: await blobs.chunkHashes(hash) };
}

/** Fetches the missing chunks of a blob from the PoP that issued `token`. */
export async function pull(
  { blobs, transfers }: TransferPop,
  from: PopId,
  token: string,
  manifest: Manifest,
  encrypted = false,
): Promise<void> {
  const assembler = await blobs.resume(manifest, { encrypted });
  const missing = [...assembler.missing()];
  const next = async (): Promise<void> => {
    for (let index = missing.shift(); index !== undefined; index = missing.shift()) {
      await transfers.fetch(from, token, assembler.request(index));
      assembler.written(index);
    }
  };
  try {
    await Promise.all(Array.from({ length: 8 }, next));
    await assembler.finish();
  } catch (error) {
    await assembler.abort();
    throw error;
  }
}

export const fetchAll = async (
  to: TransferPop,
  from: TransferPop,
  manifest: Manifest,
  encrypted = false,
): Promise<void> => pull(to, from.pop, from.transfers.permit(to.pop, manifest.hash), manifest, encrypted);

export const chunksOf = (count: number): Buffer => randomBytes(count * CHUNK_BYTES + 99);
