import { once } from 'node:events';
import { Agent, get } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Result } from '../../node/admin/rpc/methods/methods.ts';
import { HEALTH_PATH } from '../../node/http/admission/probes.ts';
import { ANSWER_TTL_SECONDS } from '../../protocol/routing/drains.ts';
import { startCluster, type TestCluster } from '../e2e/cluster.ts';
import { http, scratch, until } from '../e2e/daemon.ts';
import { bodyOf, startOrigin, type TestOrigin } from '../e2e/origin.ts';
import { resolve } from '../e2e/resolver.ts';
import { freePort } from '../support/ports.ts';
import type { BenchResult } from './bench.ts';

const POPS = 5;
const CLIENTS = 20;
/** Requests per second of all clients. */
const RATE = Number(process.env.RESTART_RATE ?? 500);
const PURGE_EVERY_MS = 500;
const HOST = 'files.example';
const ADDRESSES = Array.from({ length: POPS }, (_, index) => `127.0.19.${index + 1}`);
const PATHS = Array.from({ length: 100 }, (_, index) => `/files/${index}`);

const anyOf = <T>(list: readonly T[]): T => list[Math.floor(Math.random() * list.length)]!;

/** Clients that keep DNS responses for the whole TTL, reuse their connections and never retry; and steady purges. */
class Load {
  readonly counts = { requests: 0, failed: 0, stale: 0, atDrained: 0, purges: 0, incomplete: 0 };
  /** The PoP under maintenance, and whether its drain has finished. */
  current = { index: -1, drained: false };
  running = true;
  readonly #cluster: TestCluster;
  readonly #origin: TestOrigin;
  readonly #port: number;
  /** Version of each path at its last finished purge. */
  readonly #purged = new Map<string, number>();

  constructor(cluster: TestCluster, origin: TestOrigin, port: number) {
    this.#cluster = cluster;
    this.#origin = origin;
    this.#port = port;
  }

  async client(number: number): Promise<void> {
    const agent = new Agent({ keepAlive: true });
    // Clients start at different times, so that some have just resolved the name when a drain begins.
    await sleep((number / CLIENTS) * ANSWER_TTL_SECONDS * 1_000);
    while (this.running) {
      const expiry = performance.now() + ANSWER_TTL_SECONDS * 1_000;
      const [address = ''] = await resolve(this.#otherPop(), 'cdn.test', `10.${number % POPS}.0.0`);
      while (this.running && performance.now() < expiry) {
        if (this.current.drained && address === ADDRESSES[this.current.index]) this.counts.atDrained += 1;
        await Promise.all([this.request(address, anyOf(PATHS), agent), sleep((1_000 * CLIENTS) / RATE)]);
      }
    }
    agent.destroy();
  }

  async request(host: string, path: string, agent: Agent | false): Promise<void> {
    const oldestAllowed = this.#purged.get(path) ?? 1;
    this.counts.requests += 1;
    try {
      const [response] = await once(
        get({ host, port: this.#port, path, agent, headers: { host: HOST } }),
        'response',
      );
      const version = Number(/-(\d+)"$/.exec(response.headers.etag)?.[1]);
      if (!(await buffer(response)).equals(bodyOf(path, version, this.#origin.sizeOf(path))))
        throw new Error(`wrong body, status ${response.statusCode}`);
      if (version < oldestAllowed) this.counts.stale += 1;
    } catch (error) {
      this.counts.failed += 1;
      process.stderr.write(`${host}${path}: ${error}\n`);
    }
  }

  async purge(): Promise<void> {
    while (this.running) {
      const path = anyOf(PATHS);
      const version = (this.#purged.get(path) ?? 1) + 1;
      this.#origin.versions.set(path, version);
      const { complete } = await this.#otherPop().rpc<Result<'purge'>>('purge', {
        url: HOST + path,
        wait: true,
      });
      this.#purged.set(path, version);
      this.counts.purges += 1;
      if (!complete) this.counts.incomplete += 1;
      await sleep(PURGE_EVERY_MS);
    }
  }

  #otherPop() {
    return anyOf(this.#cluster.pops.filter((_, index) => index !== this.current.index));
  }
}

/** Restarts a PoP as `docs/guides/maintenance.md` describes, then requests every path from it. Returns the seconds taken. */
async function restart(cluster: TestCluster, index: number, load: Load): Promise<number> {
  const startedAt = performance.now();
  load.current = { index, drained: false };
  const { finished } = await cluster.pops[index]!.rpc<Result<'drain'>>('drain');
  load.current.drained = true;
  if (!finished || (await cluster.pops[index]!.stop()) !== 0)
    throw new Error(`pop${index} did not stop cleanly`);
  const pop = await cluster.restart(index);
  load.current.drained = false;
  await pop.rpc('undrain');
  await until('it is ready', async () => (await http({ url: pop.ready.http + HEALTH_PATH })).status === 200);
  const seconds = Math.round((performance.now() - startedAt) / 1_000);
  for (const path of PATHS) await load.request(ADDRESSES[index]!, path, false);
  return seconds;
}

/** Restarts five PoPs in turn under load. Compares correct responses with requests. Takes about four minutes. */
export async function run(): Promise<BenchResult> {
  const origin = await startOrigin();
  origin.sizeOf = (path) => (path.endsWith('0') ? 200_000 : 4_000);
  const port = await freePort();
  const cluster = await startCluster(
    scratch((remove) => process.on('exit', remove)),
    POPS,
    {
      exactSources: true,
      origin: origin.url,
      addresses: ADDRESSES,
      epoch: '30s',
      flags: (index) => ['--http', `${ADDRESSES[index]}:${port}`],
    },
  );
  await cluster.meshed();
  const load = new Load(cluster, origin, port);
  const loops = [load.purge(), ...Array.from({ length: CLIENTS }, (_, number) => load.client(number))];
  await sleep(ANSWER_TTL_SECONDS * 1_000);
  const runs: number[] = [];
  for (const index of ADDRESSES.keys()) runs.push(await restart(cluster, index, load));
  load.running = false;
  await Promise.all(loops);
  const listed = await cluster.pops[0]!.rpc<Result<'purges'>>('purges', { limit: 1_000 });
  const everywhere = listed.purges.filter(({ acknowledged }) => acknowledged.length === POPS).length;
  await Promise.all([...cluster.pops.map((pop) => pop.stop()), origin.close()]);
  const { requests, failed, stale, atDrained, purges, incomplete } = load.counts;
  process.stderr.write(
    `${requests} requests: ${failed} failed, ${stale} got purged content, ${atDrained} reached a drained PoP after the TTL\n` +
      `${purges} purges: ${incomplete} reported a missing PoP, ${everywhere} are acknowledged by all PoPs\n`,
  );
  if (failed + stale + atDrained > 0 || everywhere < purges) process.exitCode = 1;
  const ours = requests - failed - stale;
  return { name: 'restart', unit: 'correct responses', ours, peer: requests, ratio: ours / requests, runs };
}
