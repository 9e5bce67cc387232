import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { startCluster } from '../../e2e/cluster.ts';
import { CORES, certificates, type Served } from '../http-servers.ts';
import { pin } from '../processes.ts';

/** Runs `use` with a PoP whose misses another PoP holds. nginx has no peers, so it asks the origin. */
export async function withPeer<T>(
  directory: string,
  origin: string,
  use: (asker: Served, holder: Served) => Promise<T>,
): Promise<T> {
  const { certificate, key } = await certificates(directory);
  await mkdir(join(directory, 'cluster'));
  const cluster = await startCluster(join(directory, 'cluster'), 2, {
    exactSources: true,
    origin,
    // A long epoch prevents copies because of demand.
    epoch: '10m',
    founders: false,
    // The holder fetches each file itself. The price makes it the better source, although the origin is just as near.
    site: 'shield = "off"\noriginPrice = "60s"',
    flags: () => ['--http-tls-certificate', certificate, '--http-tls-key', key, '--http-threads', '1'],
  });
  try {
    await cluster.meshed();
    const [asker, holder] = cluster.pops.map(({ process, ready }) => ({ process, url: ready.http! }));
    if (!asker || !holder) throw new Error('the cluster lacks a PoP');
    pin(asker.process.pid, CORES.server);
    return await use(asker, holder);
  } finally {
    await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
  }
}
