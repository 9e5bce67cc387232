import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { REPLICA_RECORD } from '../../../actors/storage/tables.ts';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { systemClock } from '../../../node/platform/clock.ts';
import { openDirectory } from '../../../node/storage/disk.ts';
import { DiskSet } from '../../../node/storage/disks/disk-set.ts';
import { SegmentStore } from '../../../node/storage/segments/store.ts';
import { key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import { chunkHashOf } from '../../../protocol/core/ports/blobs.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { forEachOf } from '../../../protocol/core/ports/waiting.ts';
import { startCluster } from '../../e2e/cluster.ts';
import { until } from '../../e2e/daemon.ts';
import { usePolicy } from '../../support/entry-policy.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';
import { bodyOf, HOST, pathOf, send, startOrigin, tagOf } from './site.ts';
import type { Caches } from './traffic.ts';

const SECRET = randomBytes(32);
/** A little more than a small file takes on disk, from which the size of the segments follows. */
const FILE_BYTES = 1_700;
/** The budget at which a log is full, relative to its size: the evictor keeps two of 64 segments free. */
const FULL = 1.033;
const SHUFFLING_PRIME = 179_424_673;

/** Writes every second file into the store of a stopped PoP, after the pattern of `first`. Returns the size of the log. */
async function multiply(dataDir: string, first: number, files: number): Promise<number> {
  const store = await SegmentStore.open({
    folders: [await openDirectory(join(dataDir, 'responses'))],
    disks: new DiskSet([files * FILE_BYTES]),
    clock: systemClock,
    log: silentLog,
    metrics: new CountingMetrics(),
    random: seededRandom(1),
    secret: new Uint8Array(32),
    capacity: 2 * files,
    policy: usePolicy,
  });
  await store.loaded;
  const [entry] = await store.get(key16Of((HOST + pathOf(first)) as ResourceKey, SECRET));
  const pattern = REPLICA_RECORD.decode(entry!.record);
  // In order, the most popular files would fill the oldest segment, which is evicted before any has a count.
  const fileAt = (at: number) => 1 + ((at * SHUFFLING_PRIME) % (files - 1));
  const paths = Array.from({ length: files - 1 }, (_, at) => pathOf(first + 2 * fileAt(at)));
  await forEachOf(paths, 256, (path) => {
    const [key, body] = [(HOST + path) as ResourceKey, bodyOf(path, 1)];
    const replica = {
      ...pattern,
      key,
      key16: key16Of(key, SECRET),
      content: chunkHashOf(body),
      tags: [tagOf(path)],
    };
    return store.put(replica.key16, REPLICA_RECORD.encode(replica), body);
  });
  await store.close();
  return store.bytes;
}

/** Prepares two stopped PoPs with full stores. The first has the files with even numbers, and the second the others. */
export async function preparePops(directory: string, files: number) {
  const origin = await startOrigin();
  const flags = ['--http-trusted', '127.0.0.1', '--storage-objects', String(Math.ceil(1.1 * files))];
  const site = `secret = "${SECRET.toString('hex')}"`;
  const cluster = await startCluster(directory, 2, {
    origin: origin.url,
    epoch: '30s',
    site,
    flags: () => flags,
  });
  const { pops } = cluster;
  await cluster.meshed();
  for (const [index, { ready }] of pops.entries()) await send(ready.http!, pathOf(index));
  await Promise.all(pops.map((pop) => pop.stop()));
  const sizes = await Promise.all(pops.map(({ dataDir }, index) => multiply(dataDir, index, files)));
  flags.push('--storage-budget', `${Math.ceil((FULL * Math.max(...sizes)) / 1024)}KiB`);
  const storedAt = async (index: number) =>
    (await pops[index]!.rpc<Result<'status'>>('status')).storage.replicas;
  const caches = (): Caches => ({
    urls: pops.map(({ ready }) => ready.http!),
    origin,
    purge: async (target) => {
      const params = { ...('tag' in target ? target : { url: HOST + target.path }), wait: true };
      if (!(await pops[1]!.rpc<Result<'purge'>>('purge', params)).complete)
        throw new Error('a purge is incomplete');
    },
  });
  /** Returns the time until a PoP serves all its files, ms. */
  const start = async (index: number, stored: number) => {
    const startedAt = performance.now();
    await cluster.restart(index);
    await until('the table is complete', async () => (await storedAt(index)) >= 0.98 * stored);
    return Math.round(performance.now() - startedAt);
  };
  return { cluster, caches, start, storedAt };
}
