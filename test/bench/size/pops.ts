import { randomBytes } from 'node:crypto';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { startCluster } from '../../e2e/cluster.ts';
import { until } from '../../e2e/daemon.ts';
import { fillPresage } from './prefill.ts';
import { HOST, pathOf, send, startOrigin, stockOf } from './site.ts';
import type { Caches } from './traffic.ts';

const SECRET = randomBytes(32);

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
  const sizes = await Promise.all(
    pops.map(({ dataDir }, index) =>
      fillPresage(dataDir, { host: HOST, secret: SECRET }, stockOf(index, files)),
    ),
  );
  flags.push('--storage-budget', `${Math.max(...sizes)}B`);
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
