import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { startCluster } from '../../e2e/cluster.ts';
import { CORES, certificates, type Served } from '../http-servers.ts';
import { pin } from '../processes.ts';

const SITES = {
  // The holder fetches each file itself. The price makes it the better source, although the origin is just as near.
  peer: 'shield = "off"\noriginPrice = "60s"',
  // No cookie leaves a PoP, so a parent needs a rule that removes them.
  parent: 'shield = "home"\nstripCookies = true',
};

/** Runs `use` with a PoP that gets its misses from another, which holds them already, or is the parent of half of them. */
export async function withPeer<T>(
  kind: keyof typeof SITES,
  directory: string,
  origin: string,
  use: (asker: Served, holder: Served) => Promise<T>,
): Promise<T> {
  const { certificate, key } = await certificates(directory);
  await mkdir(join(directory, kind));
  const cluster = await startCluster(join(directory, kind), 2, {
    waitsForPeers: true,
    origin,
    // A long epoch prevents copies because of demand.
    epoch: '10m',
    founders: false,
    site: SITES[kind],
    flags: () => [
      '--http-tls-certificate',
      certificate,
      '--http-tls-key',
      key,
      '--http-threads',
      '1',
      '--cluster-audit',
      '0',
    ],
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
