import { withDirectory } from '../../integration/purge/invalidation/pop.ts';
import { absent, dataPath } from '../data-sets.ts';
import { quantile, rounded } from '../statistics.ts';
import { spreadPurges } from '../wide-area/purges.ts';
import { ROUND_TRIPS, readRoundTrips } from '../wide-area/round-trips.ts';
import { Cluster } from './cluster.ts';
import type { Purged } from './pops.ts';

/**
 * Measures the time from a purge request until the last PoP has applied it, and until the last has acknowledged it. The
 * reference is the slowest one-way path, measured over the same connections.
 *
 * Clusters of 8, 30 and 60 PoPs use real libp2p and LevelDB with fsync, behind proxies that add delay. They share this
 * machine, so the results include the CPU and disk time of all PoPs. A cluster of 300 PoPs is simulated on virtual time
 * with measured worldwide delays.
 */

/**
 * One-way delay of connections to each PoP, ms. Further PoPs reuse all values but the first. Later PoPs dial earlier
 * ones, so every PoP is 80 ms away from the first.
 */
const DELAYS_MS = [80, 60, 40, 25, 15, 10, 5, 2];
/** PoPs take turns to purge every `everyMs`, which is slow enough to avoid queueing on shared cores. */
const CLUSTERS = [
  { pops: 8, runs: 5, purges: 40, everyMs: 200 },
  { pops: 30, runs: 3, purges: 20, everyMs: 600 },
  { pops: 60, runs: 3, purges: 12, everyMs: 1_500 },
];
const SIMULATED = { pops: 300, purges: 100 };
/** CPU time for a new message and for a duplicate. */
const SERVICE = { firstMs: 0.4, copyMs: 0.1 };
/** The sizes that two cores can carry, unless `INVALIDATE_POPS=8,60` chooses others. */
const ONLY = (process.env.INVALIDATE_POPS ?? '8,30,300').split(',').map(Number);

type Size = (typeof CLUSTERS)[number];

export async function run(_options: { json: boolean }) {
  const sizes = [];
  for (const size of CLUSTERS.filter(({ pops }) => ONLY.includes(pops))) {
    const result = await measure(size);
    process.stderr.write(`${JSON.stringify(result)}\n`);
    sizes.push(result);
  }
  if (ONLY.includes(SIMULATED.pops)) {
    const result = simulate();
    process.stderr.write(`${JSON.stringify(result)}\n`);
    if (typeof result !== 'string') sizes.push(result);
    else if (sizes.length === 0) throw new Error(result);
  }
  const [{ runs, ...first }] = sizes as [(typeof sizes)[number]];
  return {
    name: 'invalidate',
    unit: `ms (p99, purge applied at the last of ${first.pops} PoPs)`,
    ours: first.p99Ms,
    peer: first.oneWayMs,
    ratio: first.ratio,
    runs,
    sizes,
  };
}

function simulate() {
  const path = dataPath(ROUND_TRIPS);
  if (path === undefined) return absent(ROUND_TRIPS);
  const { pops, purges } = SIMULATED;
  const { inForce, acknowledged, slowestPathMs } = spreadPurges({
    trips: readRoundTrips(path),
    pops,
    purges,
    seed: 1,
    service: SERVICE,
  });
  const p99 = quantile(inForce, 0.99);
  return {
    pops,
    simulated: true,
    purges,
    p99Ms: rounded(p99),
    oneWayMs: rounded(slowestPathMs),
    ratio: rounded(p99 / slowestPathMs, 2),
    medianMs: rounded(quantile(inForce, 0.5)),
    acknowledgedMs: rounded(quantile(acknowledged, 0.99)),
    runs: [rounded(p99)],
  };
}

async function measure(size: Size) {
  return withDirectory(async (directory) => {
    const cluster = new Cluster(size.pops, directory);
    try {
      await cluster.open((n) => DELAYS_MS[n < 8 ? n : 1 + (n % 7)] ?? 2);
      const oneWayMs = await cluster.slowestPath();
      await round(cluster, 'warm-up', size);
      const inForce: number[] = [];
      const acknowledged: number[] = [];
      const medians: number[] = [];
      for (let i = 0; i < size.runs; i += 1) {
        const times = await round(cluster, String(i), size);
        inForce.push(quantile(times.inForce, 0.99));
        medians.push(quantile(times.inForce, 0.5));
        acknowledged.push(quantile(times.acknowledged, 0.99));
      }
      const p99 = quantile(inForce, 0.5);
      return {
        pops: size.pops,
        p99Ms: rounded(p99),
        oneWayMs: rounded(oneWayMs),
        ratio: rounded(p99 / oneWayMs, 2),
        medianMs: rounded(quantile(medians, 0.5)),
        acknowledgedMs: rounded(quantile(acknowledged, 0.5)),
        purges: size.runs * size.purges,
        runs: inForce.map((ms) => rounded(ms)),
      };
    } finally {
      await cluster.close();
    }
  });
}

async function round(
  cluster: Cluster,
  name: string,
  { pops, purges, everyMs }: Size,
): Promise<{ inForce: number[]; acknowledged: number[] }> {
  const all: Promise<Purged>[] = [];
  for (let i = 0; i < purges; i += 1) {
    all.push(cluster.purge(i % pops, `a.example/${name}/${i}`));
    await new Promise((resolve) => setTimeout(resolve, everyMs));
  }
  const purged = await Promise.all(all);
  for (const { holders, missing } of purged) {
    if (missing > 0 || holders < pops - 1)
      throw new Error(`a purge was acknowledged by ${holders} of ${pops - 1} PoPs`);
  }
  const times = await cluster.inForce(purged.map((one) => one.name));
  for (const time of times)
    if (time.pops !== pops) throw new Error(`a purge was applied at ${time.pops} PoPs`);
  return {
    inForce: purged.map(({ began }, i) => times[i]!.last - began),
    acknowledged: purged.map(({ began, acknowledged }) => acknowledged - began),
  };
}
