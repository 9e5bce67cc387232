import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'undici';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { until } from '../../e2e/daemon.ts';
import { freePort } from '../../support/ports.ts';
import { scrape } from '../../support/prometheus-text.ts';
import { type Cluster, HOST, type Pop } from './cluster.ts';

const NEWS = 12;
const CLIENTS_PER_POP = 2;
const PAUSE_MS = 10;
const PURGE_PAUSE_MS = 250;

/** A body starts with its version. Paths with `large` need the transfer port between PoPs. */
export const bodyOf = (path: string, version: number): string =>
  `${version} ${path}\n`.repeat(path.includes('large') ? 15_000 : 20);

/** Starts an origin whose responses stay fresh for a day, so that only a purge replaces them. */
export async function startOrigin() {
  const versions = new Map<string, number>();
  const server = createServer(({ url = '/' }, response) => {
    const version = versions.get(url) ?? 1;
    response.setHeader('cache-control', 'max-age=86400');
    response.setHeader('etag', `"${version}"`);
    response.setHeader('surrogate-key', url.replaceAll('/', '-'));
    response.end(bodyOf(url, version));
  });
  await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    versions,
  };
}
export type Origin = Awaited<ReturnType<typeof startOrigin>>;

/** Clients at every PoP that check each body, and purges from the PoPs in turn. */
export class Load {
  readonly counts = { requests: 0, atStoppingPop: 0, purges: 0 };
  readonly failed: string[] = [];
  readonly stale: string[] = [];
  readonly unacknowledged: string[] = [];
  /** PoPs between SIGTERM and their next ready line. */
  readonly stopping = new Set<Pop>();
  /** PoPs between SIGTERM and their connection to all others. They issue no purges, and need not acknowledge any. */
  readonly away = new Set<Pop>();
  /** Newest version of each path whose purge has returned. */
  readonly purged = new Map<string, number>();
  /** Lowest version that each PoP may still serve, by its name and the path. */
  readonly #floors = new Map<string, number>();
  readonly #cluster: Cluster;
  readonly #origin: Origin;
  readonly #loops: Promise<void>[];
  #running = true;

  constructor(cluster: Cluster, origin: Origin) {
    this.#cluster = cluster;
    this.#origin = origin;
    const clients = cluster.pops.flatMap((pop) =>
      Array.from({ length: CLIENTS_PER_POP }, () => this.#request(pop)),
    );
    this.#loops = [...clients, this.#purge()];
  }

  /** From now on, `pop` must serve no older versions than these. */
  require(pop: Pop, versions: Iterable<readonly [string, number]>): void {
    for (const [path, version] of versions) {
      const key = pop.name + path;
      this.#floors.set(key, Math.max(version, this.#floors.get(key) ?? 1));
    }
  }

  /** Waits for `count` further purges. Each has its own deadline, so that their rate does not matter. */
  async untilPurged(count: number): Promise<void> {
    const before = this.counts.purges;
    for (let more = 1; more <= count; more += 1)
      await until(`purge ${more} of ${count} returns`, () => this.counts.purges >= before + more);
  }

  async stop(): Promise<void> {
    this.#running = false;
    await Promise.all(this.#loops);
  }

  async #request(pop: Pop): Promise<void> {
    const client = new Client(`http://${pop.address}:${this.#cluster.ports.http}`, {
      headersTimeout: 30_000,
    });
    for (; this.#running; await sleep(this.stopping.has(pop) ? 5 * PAUSE_MS : PAUSE_MS)) {
      const path = randomPath();
      const floor = this.#floors.get(pop.name + path) ?? 1;
      const wasStopping = this.stopping.has(pop);
      const sentAt = performance.now();
      let phase = 'before the head';
      this.counts.requests += 1;
      try {
        const { statusCode, headers, body } = await client.request({
          method: 'GET',
          path,
          headers: { host: HOST },
        });
        phase = `after ${headers['cache-status']}`;
        const text = await body.text();
        const version = Number.parseInt(text, 10);
        if (statusCode !== 200) throw new Error(`status ${statusCode}`);
        if (text !== bodyOf(path, version)) this.failed.push(`${pop.name} ${path}: wrong body`);
        else if (version < floor) this.stale.push(`${pop.name} ${path}: version ${version} after ${floor}`);
      } catch (error) {
        if (wasStopping || this.stopping.has(pop)) this.counts.atStoppingPop += 1;
        else this.failed.push(`${pop.name} ${path}: ${error}, ${phase}, ${await circumstances(pop, sentAt)}`);
      }
    }
    await client.destroy();
  }

  async #purge(): Promise<void> {
    const { pops } = this.#cluster;
    for (let turn = 0; this.#running; turn += 1, await sleep(PURGE_PAUSE_MS)) {
      const from = pops[turn % pops.length]!;
      const expected = pops.filter((pop) => !this.away.has(pop));
      if (!expected.includes(from)) continue;
      const path = newsPath(turn % NEWS);
      const version = (this.#origin.versions.get(path) ?? 1) + 1;
      this.#origin.versions.set(path, version);
      const target = turn % 7 < 4 ? { url: `http://${HOST}${path}` } : { tag: path.replaceAll('/', '-') };
      try {
        const { acknowledged } = await from.daemon.rpc<Result<'purge'>>('purge', {
          ...target,
          wait: true,
          timeoutMs: 30_000,
        });
        this.counts.purges += 1;
        this.purged.set(path, version);
        for (const pop of pops) {
          if (acknowledged.some(({ name }) => name === pop.name)) this.require(pop, [[path, version]]);
          else if (expected.includes(pop) && !this.away.has(pop))
            this.unacknowledged.push(`${pop.name} missed ${path} from ${from.name}`);
        }
      } catch (error) {
        if (!this.away.has(from)) this.unacknowledged.push(`${from.name}: ${error}`);
      }
    }
  }
}

/** The report's steps have the same times, so they show which release the PoP ran, and which one was stopping. */
async function circumstances({ daemon }: Pop, sentAt: number): Promise<string> {
  const times = [sentAt, performance.now()].map((ms) => (ms / 1000).toFixed(1)).join(' to ');
  const metrics = await scrape(daemon).catch(() => '');
  const counts = metrics
    .split('\n')
    .filter((line) => /^\w*(edge_cut|errors|rejected|failures)_total.* [1-9]/.test(line));
  return [`from ${times} s`, ...counts, ...daemon.log().split('\n').slice(-6)].join('\n');
}

const random = seededRandom(1);
const newsPath = (index: number): string => `/news/${index === 0 ? 'large' : index}`;

/** Half of the requests are for purged files. The others keep causing misses, which PoPs fill from each other. */
function randomPath(): string {
  const below = (limit: number) => Math.floor(random.float() * limit);
  if (below(2) === 0) return newsPath(below(NEWS));
  return below(20) === 0 ? `/large/${below(100)}` : `/file/${Math.floor(2000 * random.float() ** 4)}`;
}
