import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { startCluster } from '../../e2e/cluster.ts';
import type { Daemon } from '../../e2e/daemon.ts';
import { CORES, certificates, pinned, type Served, startNginx, stop } from '../http-servers.ts';

/** A cache with a core of its own. Half of its misses go through a parent, which shares the core of the clients. */
export interface Contender extends Served {
  /** Absent for nginx. */
  readonly pops?: { readonly member: Daemon; readonly parent: Daemon };
  stop(): Promise<unknown>;
}

export async function startNginxPair(directory: string, origin: string): Promise<Contender> {
  await mkdir(join(directory, 'parent'));
  const parent = await startNginx(join(directory, 'parent'), origin, { core: 1 });
  const child = await startNginx(directory, [parent.url, origin], { http: 'gzip on; gzip_comp_level 4;' });
  return { process: child.process, url: child.secure, stop: () => Promise.all([child, parent].map(stop)) };
}

/** Starts two PoPs of a checkout, with default settings. On one machine, only `shield = "home"` makes them use a parent. */
export async function startPresagePair(
  directory: string,
  origin: string,
  checkout: string,
  { site = '', flags = [] }: { site?: string; flags?: readonly string[] } = {},
): Promise<Required<Pick<Contender, 'pops'>> & Contender> {
  const { certificate, key } = await certificates(directory);
  const cluster = await startCluster(directory, 2, {
    origin,
    epoch: '30s',
    site: `shield = "home"\n${site}`,
    flags: () => ['--http-tls-certificate', certificate, '--http-tls-key', key, ...flags],
    launcher: (index) => pinned(['env', '-C', checkout], index === 0 && CORES.load > 0 ? 1 : 0),
  });
  await cluster.meshed();
  const [parent, member] = cluster.pops as [Daemon, Daemon];
  return {
    process: member.process,
    url: member.ready.http ?? '',
    pops: { member, parent },
    stop: () => Promise.all(cluster.pops.map((pop) => pop.stop())),
  };
}
