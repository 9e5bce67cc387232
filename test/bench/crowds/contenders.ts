import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { startCluster } from '../../e2e/cluster.ts';
import { type Daemon, http, startDaemon, until } from '../../e2e/daemon.ts';
import { freePort } from '../../support/ports.ts';
import { certificates, startNginx, stop } from '../http-servers.ts';
import type { Ports } from './client.ts';
import type { Crowd } from './crowd.ts';

/** What a crowd has done to the PoPs. */
export interface Peak {
  /** The highest resident memory of any of them. Infinite if one has died. */
  readonly peakMiB: number;
  /** The limits that they have enforced. */
  readonly enforced: readonly string[];
}

/** Starts the caches for a crowd. */
export type Contender = (
  directory: string,
  origin: string,
  crowd: Crowd,
) => Promise<{ readonly caches: readonly Ports[]; peak(): Promise<Peak>; stop(): Promise<unknown> }>;

/** Time in which HTTP threads report their counts. */
const REPORT_MS = 300;

const portOf = (url: string): number => Number(new URL(url).port);

export const nginx: Contender = async (directory, origin) => {
  const served = await startNginx(directory, origin);
  await until('nginx listens', () => http({ url: `${served.url}/files/1/0.bin` }).then(() => true));
  return {
    caches: [{ plain: portOf(served.url), secure: portOf(served.secure) }],
    peak: async () => ({ peakMiB: 0, enforced: [] }),
    stop: () => stop(served),
  };
};

async function peakOf(pops: readonly Daemon[]): Promise<Peak> {
  await sleep(REPORT_MS);
  const peaks = await Promise.all(pops.map(({ process }) => peakMiBOf(process.pid)));
  const states = await Promise.all(
    pops.map((pop) => pop.rpc<Result<'status'>>('status').catch(() => undefined)),
  );
  const names = states
    .flatMap((state) => state?.limits ?? [])
    .flatMap((row) => (row.rejected ? row.name : []));
  return { peakMiB: Math.max(...peaks), enforced: [...new Set(names)] };
}

/** Returns the highest resident memory that a process has had. Infinite if it has ended. */
export async function peakMiBOf(pid: number | undefined): Promise<number> {
  const status = await readFile(`/proc/${pid}/status`, 'utf8').catch(() => '');
  return Math.round(Number(/^VmHWM:\s+(\d+)/m.exec(status)?.[1] ?? Number.POSITIVE_INFINITY) / 1024);
}

/**
 * PoPs with default settings, from this checkout or another one. On one machine, only `shield = "home"` makes members use a
 * parent.
 */
export const presage =
  (checkout = '.'): Contender =>
  async (directory, origin, { memoryMiB, pops: count }) => {
    const { certificate, key } = await certificates(directory);
    const caches: Ports[] = [];
    while (caches.length < count) caches.push({ plain: await freePort(), secure: await freePort() });
    const flags = (index: number) => [
      ...['--http', `http://127.0.0.1:${caches[index]?.plain},https://127.0.0.1:${caches[index]?.secure}`],
      ...['--http-tls-certificate', certificate, '--http-tls-key', key, '--memory-total', `${memoryMiB}MiB`],
    ];
    // Tests set the number of threads through the environment.
    const launcher = () => ['env', '-C', checkout, '-u', 'PRESAGE_HTTP_THREADS'];
    const cluster =
      count > 1 &&
      (await startCluster(directory, count, {
        origin,
        epoch: '30s',
        site: 'shield = "home"',
        flags,
        launcher,
      }));
    if (cluster) await cluster.meshed();
    const pops = cluster
      ? cluster.pops
      : [
          await startDaemon(
            join(directory, 'data'),
            ['--origin', origin, ...flags(0)],
            undefined,
            launcher(),
          ),
        ];
    return {
      caches,
      peak: () => peakOf(pops),
      stop: () => Promise.all(pops.map((pop) => pop.stop('SIGKILL'))),
    };
  };
