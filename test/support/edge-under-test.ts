import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { readSite } from '../../node/cluster/site-toml.ts';
import { originOptions } from '../../node/daemon/origins.ts';
import type { PeerFill } from '../../node/http/cache/cluster.ts';
import { type EdgeDependencies, type EdgeOptions, edgeOptions } from '../../node/http/cache/context.ts';
import type { ServedRequest } from '../../node/http/cache/observation.ts';
import { Edge } from '../../node/http/edge.ts';
import { createOrigin, type OriginDeps } from '../../node/http/origins/client.ts';
import type { OriginOptions } from '../../node/http/origins/options.ts';
import { realMachine } from '../../node/platform/machine.ts';
import type { Site } from '../../protocol/cluster/charter/charter.ts';
import type { RegionId } from '../../protocol/core/ids.ts';
import type { Blobs } from '../../protocol/core/ports/blobs.ts';
import type { Clock, DemandClock } from '../../protocol/core/ports/clock.ts';
import { seededRandom } from '../../protocol/core/ports/random.ts';
import { FetchTimes } from '../../protocol/placement/fetch-times.ts';
import { openListedBlobs } from './blob-store.ts';
import { listenOn } from './listen.ts';
import { MemoryIndex } from './memory-index.ts';
import { SHIPPED } from './shipped.ts';
import { CountingMetrics, silentLog } from './step-clock.ts';
import { virtualMarkers } from './virtual-markers.ts';

export const realClock: Clock = {
  now: () => Date.now(),
  monotonic: () => performance.now(),
  after: (delayMs, fn) => {
    const timer = setTimeout(fn, delayMs);
    return () => clearTimeout(timer);
  },
};

/** A demand clock that follows real time, and that a test can advance. */
export class PushedDemand implements DemandClock {
  readonly speed = 1;
  #ahead = 0;
  now(): number {
    return this.at(Date.now());
  }
  at(realMs: number): number {
    return realMs + this.#ahead;
  }
  push(ms: number): void {
    this.#ahead += ms;
  }
}

export interface EdgeUnderTest {
  readonly edge: Edge;
  readonly url: string;
  readonly port: number;
  readonly index: MemoryIndex;
  readonly blobs: Blobs;
  readonly demand: PushedDemand;
  readonly metrics: CountingMetrics;
  readonly observations: ServedRequest[];
  /** Directory of the blob store. */
  readonly directory: string;
  readonly site: Site;
  close(): Promise<void>;
}

export interface EdgeSetting {
  readonly origin: string;
  /** Number of HTTP threads. They do not follow `demand.push`. */
  readonly threads?: number;
  readonly site?: Partial<Site>;
  readonly options?: Partial<EdgeOptions>;
  readonly deps?: Partial<EdgeDependencies>;
  readonly originOptions?: Partial<OriginOptions>;
  readonly originDeps?: Partial<OriginDeps>;
  readonly blobs?: { readonly budgetBytes?: number; readonly memoryBytes?: number };
  readonly fill?: (under: {
    readonly index: MemoryIndex;
    readonly blobs: Blobs;
  }) => Omit<PeerFill, 'timeoutMs'>;
}

/** Starts a real edge on a loopback port, with a real blob store in a temporary directory. It has the shipped defaults. */
export async function startEdge(setting: EdgeSetting): Promise<EdgeUnderTest> {
  const directory = await mkdtemp(join(tmpdir(), 'presage-edge-'));
  const maxObjectBytes = setting.options?.maxObjectBytes ?? SHIPPED.storage.maxObject;
  const metrics = new CountingMetrics();
  const blobs = await openListedBlobs(
    {
      directory,
      budgetBytes: setting.blobs?.budgetBytes ?? SHIPPED.storage.budget,
      memoryBytes: setting.blobs?.memoryBytes ?? SHIPPED.storage.memory,
      maxObjectBytes,
    },
    { log: silentLog, metrics, random: seededRandom(1) },
  );
  const index = new MemoryIndex();
  const demand = new PushedDemand();
  const observations: ServedRequest[] = [];
  const { accessKeys, ...written } = readSite({ id: 'test', hosts: ['*'], origin: 'http://origin.test' });
  const site: Site = {
    ...written,
    origin: setting.origin,
    secret: new Uint8Array(32).fill(7),
    ...setting.site,
  };
  const origin = createOrigin(
    { ...originOptions(SHIPPED), ...setting.originOptions },
    {
      clock: realClock,
      log: silentLog,
      metrics,
      ...setting.originDeps,
    },
  );
  const machine = realMachine(undefined, { clock: realClock, metrics });
  const edge = new Edge(
    { ...edgeOptions(SHIPPED, 'pop-1'), ...setting.options },
    {
      ...machine,
      random: seededRandom(1),
      index,
      blobs,
      site: (host) => (site.hosts.includes('*') || site.hosts.includes(host) ? site : undefined),
      cluster: setting.fill && {
        hasPeers: () => true,
        peers: { timeoutMs: 10_000, ...setting.fill({ index, blobs }) },
      },
      origin,
      markers: virtualMarkers(),
      fetchTimes: new FetchTimes(),
      demand,
      clock: realClock,
      observe: (observation) => {
        if (observations.length < 10_000) observations.push(observation);
      },
      prefetch: () => undefined,
      regionOf: () => 'home' as RegionId,
      log: silentLog,
      metrics,
      ...setting.deps,
    },
  );
  if (setting.threads) {
    const { HttpThreads } = await import('../../node/http/threads/threads.ts');
    const options = { threads: setting.threads, keepsHeads: false, copyBytes: 1 << 20, formBytes: 1 << 19 };
    edge.listeners = (await HttpThreads.start(options, edge.core, index)) ?? edge.listeners;
  }
  const { port } = await listenOn(edge);
  return {
    edge,
    url: `http://127.0.0.1:${port}`,
    port,
    index,
    blobs,
    demand,
    metrics,
    observations,
    directory,
    site,
    close: async () => {
      await edge.close();
      machine.memory.close();
      await origin.close();
      await blobs.close();
      // A slice may still be written after its client has left.
      await rm(directory, { recursive: true, force: true, maxRetries: 5 });
    },
  };
}
