import { expect, it, onTestFinished } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { startCluster } from '../../e2e/cluster.ts';
import { type Daemon, http, scratch, until } from '../../e2e/daemon.ts';
import { startOrigin } from '../../e2e/origin.ts';

const HOST = 'files.example';
const SWEPT = 800;
/** Several, because the parent of a file has it without a copy. */
const POPULAR = 8;

it('copies a popular file, but nothing that one client has swept', async () => {
  const origin = await startOrigin();
  onTestFinished(() => origin.close());
  const cluster = await startCluster(scratch(onTestFinished), 3, {
    origin: origin.url,
    epoch: '2s',
    addresses: ['127.0.9.1', '127.0.9.2', '127.0.9.3'],
  });
  onTestFinished(async () => {
    await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
  });
  await cluster.meshed();
  const [first, ...others] = cluster.pops as [Daemon, Daemon, Daemon];
  const get = (path: string) => http({ url: `${first.ready.http}${path}`, headers: { host: HOST } });
  const copiesAt = async (pop: Daemon, path: string) => {
    const { replicas } = await pop.rpc<{ replicas: { source: string }[] }>('replicas', {
      prefix: HOST + path,
      limit: SWEPT,
    });
    return replicas.filter(({ source }) => source === 'plan' || source === 'speculative').length;
  };

  for (let file = 0; file < SWEPT; file += 1) await get(`/swept/${file}`);
  let requests = 0;
  for (const pop of others) {
    // This copy also shows that the summaries of the sweep have arrived.
    await until('a popular file is copied', async () => {
      await get(`/popular/${requests++ % POPULAR}`);
      return (await copiesAt(pop, '/popular/')) > 0;
    });
    expect(await copiesAt(pop, '/swept/')).toBe(0);
  }

  // A drain hands over the clients of the first PoP, as an overload does on a slow machine.
  // It begins once the others are warm. Its end needs the TTL of DNS, so the test does not wait for that.
  first.rpc('drain').catch(() => undefined);
  await until('the drain begins', async () => !!(await first.rpc<Result<'status'>>('status')).drain);
  for (const pop of others) expect(await copiesAt(pop, '/swept/')).toBe(0);
});
