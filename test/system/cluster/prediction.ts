import { Agent, request } from 'node:http';
import { type Layout, localLayout } from '../../../node/cli/simulation/layout.ts';
import { PresagePolicy } from '../../../node/cli/simulation/presage.ts';
import { Replay } from '../../../node/cli/simulation/replay.ts';
import { type Random, seededRandom } from '../../../protocol/core/ports/random.ts';
import { startCluster, type TestCluster } from '../../e2e/cluster.ts';
import { scratch } from '../../e2e/daemon.ts';
import { startOrigin } from '../../e2e/origin.ts';
import { parseMetrics, scrape } from '../../support/prometheus-text.ts';
import { elapse } from '../../support/real-time.ts';

const HOST = 'files.example';
const POPS = 5;
const CLIENTS = 20;
const RESOURCES = 3_000;
const REQUESTS_PER_POP = 600;
/** Shortest time between two requests at a PoP, ms. */
const PAUSE_MS = 50;
/** Ratio of demand time to real time. An epoch then covers 30 s, as in `presage simulate`. */
const SPEED = 30;
/** Storage of each PoP, bytes: about a tenth of the requested content. */
const STORAGE = 8 << 20;
/** A daemon reserves 5 % of its budget for transfers in progress. */
const BUDGET = Math.round(STORAGE / 0.95);

interface SentRequest {
  readonly pop: number;
  readonly client: number;
  readonly resource: number;
  /** Demand time since the first request, s. */
  readonly at: number;
  readonly isHit: boolean;
}

/** Draws resources with Zipf popularity. */
function zipf(random: Random): () => number {
  let total = 0;
  const limits = Float64Array.from({ length: RESOURCES }, (_, rank) => {
    total += 1 / (rank + 1) ** 0.9;
    return total;
  });
  return () => {
    const at = random.float() * total;
    return limits.findIndex((limit) => limit >= at);
  };
}

/**
 * Returns the times that the PoPs have measured, as an operator would give them to `--pops`. They depend on the machine.
 * The later a first byte comes, the more small files a PoP keeps, and so the more hits it has.
 */
export async function measuredLayout({ pops }: TestCluster): Promise<Layout> {
  const originMs: number[] = [];
  const distances: number[][] = [];
  for (const pop of pops) {
    const metrics = parseMetrics(await scrape(pop));
    const ofOrigin = (part: string) => metrics.get(`origin_response_seconds_${part}`)!;
    originMs.push((1_000 * ofOrigin('sum')) / ofOrigin('count'));
    const { peers } = await pop.rpc<{ peers: { pop: string; roundTripMs: number | null }[] }>('peers');
    distances.push(pops.map(({ ready }) => peers.find((peer) => peer.pop === ready.id)?.roundTripMs ?? 0));
  }
  return { ...localLayout(pops.length, Math.min(...originMs)), originMs, distances };
}

/** Returns the prediction of `presage simulate` for these requests. */
function predict(requests: readonly SentRequest[], sizes: Float64Array, layout: Layout) {
  const sorted = [...requests].sort((a, b) => a.at - b.at);
  const trace = {
    requests: sorted.length,
    pops: POPS,
    sizes,
    at: Float64Array.from(sorted, ({ at }) => at),
    client: Uint32Array.from(sorted, ({ client }) => client),
    resource: Uint32Array.from(sorted, ({ resource }) => resource),
    pop: Uint16Array.from(sorted, ({ pop }) => pop),
    bytes: sorted.reduce((sum, { resource }) => sum + (sizes[resource] ?? 0), 0),
  };
  const options = { ...layout, storage: STORAGE, bandwidth: 50 << 20 };
  return new Replay(trace, options, new PresagePolicy()).run();
}

/** Sends requests to all PoPs concurrently, one at a time per PoP. */
async function sendLoad({ pops }: TestCluster, agent: Agent, random: Random): Promise<SentRequest[]> {
  const isHit = (pop: number, client: number, resource: number): Promise<boolean> =>
    new Promise((resolve, reject) => {
      const options = { agent, localAddress: `127.1.${client}.1`, headers: { host: HOST } };
      request(`${pops[pop]?.ready.http}/${resource}`, options, (response) => {
        response.resume().on('end', () => resolve(/; hit/.test(String(response.headers['cache-status']))));
      })
        .on('error', reject)
        .end();
    });
  const started = performance.now();
  const sent: SentRequest[] = [];
  const load = async (pop: number) => {
    const draw = zipf(random);
    for (let n = 0; n < REQUESTS_PER_POP; n += 1) {
      const [client, resource] = [random.uint32() % CLIENTS, draw()];
      const pause = elapse(PAUSE_MS, 'pace');
      const at = (SPEED * (performance.now() - started)) / 1_000;
      sent.push({ pop, client, resource, at, isHit: await isHit(pop, client, resource) });
      await pause;
    }
  };
  await Promise.all(pops.map((_, pop) => load(pop)));
  return sent;
}

/**
 * Hit ratio and origin traffic of a cluster with little storage, compared with what `presage simulate` predicts for the
 * same requests at the times at which they were sent.
 */
export async function measureAndPredict() {
  const random = seededRandom(7);
  const sizes = Float64Array.from({ length: RESOURCES }, () => Math.round(4_000 * 70 ** random.float()));
  const cleanups: (() => void)[] = [];
  const agent = new Agent({ keepAlive: true });
  const origin = await startOrigin();
  // Nothing expires in the replay. With the usual hour, responses would on a machine that needs over two minutes.
  origin.maxAge = 365 * 86_400;
  origin.sizeOf = (path) => sizes[Number(path.slice(1))] ?? 0;
  const cluster = await startCluster(
    scratch((cleanup) => cleanups.push(cleanup)),
    POPS,
    {
      waitsForPeers: true,
      origin: origin.url,
      flags: () => [
        ...['--clock-speed', `${SPEED}`, '--clock-offset', `${(1 - SPEED) * Date.now()}ms`],
        ...['--storage-budget', `${BUDGET}B`, '--storage-max-object', '1MiB'],
        // Keep memory smaller than the disk budget, because the prediction models only one tier.
        ...['--storage-memory', '512KiB'],
      ],
    },
  );
  try {
    await cluster.meshed();
    const sent = await sendLoad(cluster, agent, random);
    const hitRatio = sent.filter(({ isHit }) => isHit).length / sent.length;
    const originBytes = [...origin.asked].reduce(
      (sum, [path, times]) => sum + times * origin.sizeOf(path),
      0,
    );
    const layout = await measuredLayout(cluster);
    return { measured: { hitRatio, originBytes }, predicted: predict(sent, sizes, layout) };
  } finally {
    agent.destroy();
    await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
    await origin.close();
    for (const cleanup of cleanups) cleanup();
  }
}
