import { randomUUID } from 'node:crypto';
import { join } from 'node:path';
import { Pool } from 'undici';
import { key16Of, type ResourceKey } from '../../protocol/core/ids.ts';
import { rendezvous } from '../../protocol/core/math/rendezvous.ts';
import { startCluster } from '../e2e/cluster.ts';
import { type Daemon, http, scratch } from '../e2e/daemon.ts';
import { startOrigin } from '../e2e/origin.ts';
import type { BenchResult } from './bench.ts';
import { median } from './statistics.ts';

const REQUESTS = Number(process.env.BENCH_REQUESTS ?? 2_000);
const HOST = 'files.example';
const SECRET = Buffer.alloc(32, 1);
const ROUNDS = 3;
const CONNECTIONS = 64;

/** Processor time of all daemons per request, µs. `provenance` is elapsed time, so a busy machine inflates it. */
interface Cost {
  readonly total: number;
  readonly provenance: number;
}

/** Adds up a metric over all labels and daemons. */
async function sumOf(pops: readonly Daemon[], metric: string): Promise<number> {
  const pages = await Promise.all(
    pops.map(({ dataDir }) => http({ socketPath: join(dataDir, 'rpc.sock'), path: '/metrics' })),
  );
  const lines = pages
    .flatMap(({ text }) => text.split('\n'))
    .filter((line) => !line.startsWith('#') && line.includes(metric));
  return lines.reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0);
}

/** Requests all paths from the first PoP. */
async function measure(
  pops: readonly Daemon[],
  paths: readonly string[],
  connections: number,
): Promise<Cost> {
  const read = () =>
    Promise.all([sumOf(pops, 'process_cpu_seconds_total'), sumOf(pops, 'provenance_seconds_total')]);
  const pool = new Pool(pops[0]!.ready.http!, { connections });
  const before = await read();
  await Promise.all(
    paths.map(async (path) => {
      const { statusCode, body } = await pool.request({ method: 'GET', path, headers: { host: HOST } });
      await body.dump();
      if (statusCode !== 200) throw new Error(`${path}: status ${statusCode}`);
    }),
  );
  const after = await read();
  await pool.close();
  const perRequest = (at: 0 | 1) => Math.round((1e6 * (after[at] - before[at])) / paths.length);
  return { total: perRequest(0), provenance: perRequest(1) };
}

/** Returns new paths whose home is the PoP `home`, which answers claims for them. */
function pathsAt(pops: readonly Daemon[], home: number): string[] {
  const ids = pops.map(({ ready }) => ready.id!);
  const paths: string[] = [];
  while (paths.length < REQUESTS) {
    const path = `/${randomUUID()}`;
    if (rendezvous(key16Of(`${HOST}${path}` as ResourceKey, SECRET), ids)[0] === ids[home]) paths.push(path);
  }
  return paths;
}

/** Measures the share of signing and checking in the processor time of two real daemons, for responses of 4 KB. */
export async function run(): Promise<BenchResult> {
  const origin = await startOrigin();
  const site = `secret = "${SECRET.toString('hex')}"`;
  const directory = scratch((remove) => process.once('exit', remove));
  const cluster = await startCluster(directory, 2, {
    exactSources: true,
    origin: origin.url,
    site,
    epoch: '10m',
  });
  const { pops } = cluster;
  const report = async (
    name: string,
    paths: () => readonly string[] | Promise<string[]>,
    connections = CONNECTIONS,
  ) => {
    const costs: Cost[] = [];
    for (let round = 0; round < ROUNDS; round += 1)
      costs.push(await measure(pops, await paths(), connections));
    const runs = costs.map(({ provenance }) => provenance);
    const [ours, peer] = [median(runs), median(costs.map(({ total }) => total))];
    process.stdout.write(`${name}: ${ours} of ${peer} µs, ${((100 * ours) / peer).toFixed(1)} %\n`);
    return { ours, peer, ratio: ours / peer, runs };
  };
  const storedByPeer = async () => {
    const paths = pathsAt(pops, 1);
    await measure(pops.toReversed(), paths, CONNECTIONS);
    return paths;
  };
  try {
    await cluster.meshed();
    const copied = await storedByPeer();
    await measure(pops, copied, CONNECTIONS);
    await report('hit on a replica from a peer', () => copied);
    await report('miss that the origin fills', () => pathsAt(pops, 0));
    await report('miss through a peer, one at a time', storedByPeer, 1);
    const loaded = await report(`miss through a peer, ${CONNECTIONS} at a time`, storedByPeer);
    return { name: 'provenance', unit: 'µs per miss', ...loaded };
  } finally {
    await Promise.all(pops.map((pop) => pop.stop('SIGKILL')));
    await origin.close();
  }
}
