import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { forEachOf } from '../../../protocol/core/ports/waiting.ts';
import { scratch, until } from '../../e2e/daemon.ts';
import type { BenchOptions, BenchResult } from '../bench.ts';
import { stop } from '../http-servers.ts';
import { residentMiB, say } from '../processes.ts';
import { startNginx } from './nginx.ts';
import { preparePops } from './pops.ts';
import { pathOf, send } from './site.ts';
import { type Caches, type Phase, play } from './traffic.ts';

export const USAGE =
  'npm run bench -- size [--json]: two PoPs with full stores, under requests and purges, beside nginx';
export const FLAGS = {
  files: 'Files at each PoP, one run for each number. Default: 100000,1000000, which needs 8 GB of disk.',
  rate: 'Requests per second at each PoP. Default: 100',
  seconds: 'Length of each phase: warm-up, without purges, with purges. Default: 20',
};

const PURGES_PER_SECOND = 20;
/** Time that the PoPs get for the digests, and for a write to reach the other PoP, ms. */
const [DIGEST_MS, WRITE_MS] = [10_000, 2_000];

type Load = Pick<Phase, 'files' | 'requests' | 'seconds'>;

async function phases(caches: Caches, load: Load) {
  await play(caches, { ...load, seed: 1, purges: 0 });
  const calm = await play(caches, { ...load, seed: 2, purges: 0 });
  const purging = await play(caches, { ...load, seed: 3, purges: PURGES_PER_SECOND });
  return {
    ...purging,
    failed: calm.failed + purging.failed,
    calmHitP50Ms: calm.hitP50Ms,
    calmHitP99Ms: calm.hitP99Ms,
  };
}

/** Requests and writes files of the first PoP through the second one. None of them was ever announced. */
async function neighborOf({ urls: [holder = '', other = ''] }: Caches, files: number) {
  const spread = (count: number, offset: number) =>
    Array.from({ length: count }, (_, at) => pathOf(2 * (offset + Math.floor((at * files) / count))));
  const [requested, written] = [spread(1_000, 1), spread(200, 2)];
  let [found, oldAfterWrite] = [0, 0];
  await forEachOf(requested, 4, async (path) => {
    if ((await send(other, path)).isFromPeer) found += 1;
  });
  await forEachOf(written, 4, async (path) => void (await send(other, path, 'PUT')));
  await sleep(WRITE_MS);
  await forEachOf(written, 16, async (path) => {
    if ((await send(holder, path)).version === 1) oldAfterWrite += 1;
  });
  return { foundAtPeer: found / requested.length, oldAfterWrite };
}

async function measure(files: number, load: Load) {
  const directory = scratch((remove) => process.on('exit', remove));
  say(`writing ${files} files for nginx`);
  const nginx = await startNginx(join(directory, 'nginx'), files);
  say(`writing ${files} files for each PoP`);
  const { cluster, caches, start, storedAt } = await preparePops(directory, files);
  execFileSync('sync', ['--file-system', directory]);
  await Promise.all([start(0, files), start(1, files)]);
  await cluster.meshed();
  await sleep(DIGEST_MS);
  const neighbor = await neighborOf(caches(), files);
  say('waiting until nginx has indexed its files, which it begins a minute after its start');
  await until('nginx has loaded its cache', nginx.isLoaded, 600_000);
  say('requesting and purging');
  const ours = {
    ...(await phases(caches(), load)),
    memoryMiB: await residentMiB(cluster.pops[0]!.process.pid),
  };
  const stored = await storedAt(0);
  await cluster.pops[0]!.stop();
  const presage = { ...ours, startMs: await start(0, stored), stored, ...neighbor };
  await Promise.all(cluster.pops.map((pop) => pop.stop()));
  say(`presage: ${JSON.stringify(presage)}`);
  const theirs = {
    ...(await phases(nginx, load)),
    memoryMiB: await residentMiB(nginx.served.process.pid),
    startMs: nginx.startMs,
  };
  await stop(nginx.served);
  say(`nginx:   ${JSON.stringify(theirs)}`);
  if (ours.old + ours.failed + neighbor.oldAfterWrite > 0) process.exitCode = 1;
  return { files, presage, nginx: theirs };
}

export async function run({ flags }: BenchOptions): Promise<BenchResult> {
  const sizes = (flags.files ?? '100000,1000000').split(',').map(Number);
  const [requests, seconds] = [Number(flags.rate ?? 100), Number(flags.seconds ?? 20)];
  if (!(sizes.every((files) => files >= 10_000) && requests > 0 && seconds > 0))
    throw new Error('expected --files of at least 10000, and a positive --rate and --seconds');
  // Only a regular exit removes the files.
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(1));
  const rows: Awaited<ReturnType<typeof measure>>[] = [];
  for (const files of sizes) rows.push(await measure(files, { files: 2 * files, requests, seconds }));
  const [ours, peer] = [rows.at(-1)!.presage.toOrigin, rows.at(-1)!.nginx.toOrigin];
  const runs = rows.map(({ presage }) => presage.toOrigin);
  return { name: 'size', unit: 'origin requests per request', ours, peer, ratio: ours / peer, runs, rows };
}
