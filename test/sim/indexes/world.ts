import { hash } from 'node:crypto';
import type { WatchState } from '../../../actors/services/indexes/watcher.ts';
import { loadConfig } from '../../../node/config/config.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import type { Hub } from '../../support/hub.ts';
import { addressIn, charterOf, credentialsOf, readRevocations, STALE_HOST } from '../cluster/operator.ts';
import type { ClientRequest } from '../world/client.ts';
import { CoalescingClock, VirtualClock } from '../world/clock.ts';
import { VirtualNetwork } from '../world/links.ts';
import { ClusterNetwork } from '../world/network.ts';
import { SharedWork } from '../world/planner.ts';
import { SimulatedPop } from '../world/pop.ts';
import { SeededDraws } from '../world/random.ts';
import { type Field, pause, type Reply, type ServerRequest, VirtualServer } from '../world/server.ts';

export const HOST = STALE_HOST;
/** Time to the first byte of the origin, ms. */
export const ORIGIN_MS = 200;

interface File {
  readonly body: string | Buffer;
  readonly type?: string;
  readonly cacheControl?: string;
  readonly status?: number;
  readonly headers?: readonly Field[];
}

interface Seen {
  readonly pop: number;
  readonly method: string;
  readonly path: string;
  readonly headers: ReadonlyMap<string, string>;
  readonly status: number;
}

/** PoPs before an origin that publishes files, on virtual time. Paths below `/files/` always exist. */
export class Publisher {
  readonly files = new Map<string, File>();
  /** What the origin sends in place of a missing file. */
  fallback: File | undefined;
  readonly seen: Seen[] = [];
  readonly pops: SimulatedPop[];
  /** Chooses a response by the headers of its request, before `files`. */
  choose: (path: string, headers: ReadonlyMap<string, string>) => File | undefined = () => undefined;
  /** Responds in place of `files`. */
  hub: Hub | undefined;
  readonly #clock = new VirtualClock();

  private constructor(count: number, site: Partial<Site>, passive?: number, epochMs = 30_000, audit = 0) {
    const clock = this.#clock;
    const draws = new SeededDraws(1);
    const conditions = { loss: 0, duplicates: 0, minMs: 20, maxMs: 40, stragglers: 0 };
    const links = new VirtualNetwork(new CoalescingClock(clock), draws.apart().random, conditions);
    const revocations = { read: readRevocations };
    const network = new ClusterNetwork(links, { clock, random: draws.apart().random, revocations });
    const base = loadConfig({ env: {}, cwd: '/' });
    const config = {
      ...base,
      p2p: { ...base.p2p, bootstrap: ['simulated'] },
      storage: { ...base.storage, budget: 256 << 20, memory: 32 << 20, objects: 10_000 },
      // These tests count origin requests, so each one says whether it wants audits.
      cluster: { ...base.cluster, audit },
      memory: { ...base.memory, history: 8 << 20 },
    };
    const origin = new VirtualServer(clock, (request) => this.#reply(request));
    const work = new SharedWork();
    this.pops = credentialsOf(count, count, charterOf(epochMs, 1, site)).map(
      (credentials, index) =>
        new SimulatedPop({
          index,
          credentials,
          config: index === passive ? { ...config, http: { ...config.http, ownRequests: 'off' } } : config,
          clock,
          network,
          origin,
          work,
          random: draws.apart().random,
          disk: { minMs: 1, maxMs: 1 },
          speed: 1,
          logLines: 20,
          happened: () => undefined,
        }),
    );
  }

  /** The PoP `passive` makes no requests of its own. */
  static async start(
    count: number,
    site: Partial<Site>,
    files: Readonly<Record<string, File>>,
    passive?: number,
    epochMs?: number,
    audit?: number,
  ): Promise<Publisher> {
    const publisher = new Publisher(count, site, passive, epochMs, audit);
    for (const [path, file] of Object.entries(files)) publisher.files.set(path, file);
    for (const pop of publisher.pops) void pop.start();
    await publisher.pass(8);
    return publisher;
  }

  get now(): number {
    return this.#clock.now;
  }

  async pass(seconds: number): Promise<void> {
    await this.#clock.runSettled(1_000 * seconds);
  }

  /** Returns the status of the cache for a request: `hit` or `miss`. */
  async get(pop: number, path: string, request: Partial<ClientRequest> = {}): Promise<string> {
    const response = await this.request(pop, path, request);
    return response?.headers.get('cache-status')?.includes('; hit') ? 'hit' : 'miss';
  }

  async body(pop: number, path: string): Promise<string | undefined> {
    return (await this.request(pop, path, {}))?.body.toString();
  }

  async request(pop: number, path: string, request: Partial<ClientRequest> = {}) {
    let isDone = false;
    const response = this.pops[pop]!.request({
      host: HOST,
      path,
      address: addressIn(0, 1),
      ...request,
    }).finally(() => {
      isDone = true;
    });
    await this.#clock.runSettled(10_000, () => isDone);
    return isDone ? response : undefined;
  }

  /** Requests a file at each running PoP. */
  async everywhere(path: string, request: Partial<ClientRequest> = {}): Promise<Set<string>> {
    const statuses = new Set<string>();
    for (const pop of this.pops) if (pop.up) statuses.add(await this.get(pop.index, path, request));
    return statuses;
  }

  purge(path: string, isSoft = false): void {
    const { store, sites, actors } = this.pops[0]!.running!;
    const scope = { kind: 'url', key: (HOST + path) as ResourceKey } as const;
    const bodies = store.purges.purgesFor(sites.ofHost(HOST)!.id, scope, isSoft);
    const request = { kind: store.purges.name, bodies, wait: false };
    void actors.notices.ask<unknown>((reply) => ({ type: 'issue', request, reply }), 5_000);
  }

  /** Delays the calls of a PoP in one protocol, as a busy receiver would. */
  delayCalls(pop: number, name: string, ms: number): void {
    const streams = this.pops[pop]?.running?.network?.streams;
    if (!streams) throw new Error(`PoP ${pop} is not running`);
    const call = streams.call.bind(streams);
    streams.call = async (peer, protocol, ...rest) => {
      if (protocol.name === name) await new Promise<void>((resolve) => void this.#clock.after(ms, resolve));
      return call(peer, protocol, ...rest);
    };
  }

  /** Returns the indexes that a PoP knows. */
  watched(pop: number): Promise<WatchState[]> {
    return this.pops[pop]!.running!.actors.watcher.ask((reply) => ({ type: 'list', reply }), 5_000);
  }

  /** Returns the sorted paths of the requests at the origin that match. */
  fetched(pattern: RegExp): string[] {
    return this.seen
      .map(({ path }) => path)
      .filter((path) => pattern.test(path))
      .sort();
  }

  stop(): void {
    for (const pop of this.pops) pop.crash();
  }

  async #reply({ pop, method, target: path, fields }: ServerRequest): Promise<Reply> {
    await pause(this.#clock, ORIGIN_MS);
    const sent = new Map(fields);
    if (this.hub) {
      const { status, headers, text } = this.hub.respond(method, path);
      this.seen.push({ pop, method, path, headers: sent, status });
      return { status, headers, body: text };
    }
    const file =
      this.choose(path, sent) ??
      this.files.get(path) ??
      (path.startsWith('/files/') ? { body: path } : this.fallback);
    const { body, type = 'text/plain', cacheControl = 'max-age=3600' }: File = file ?? { body: '' };
    const etag = `"${hash('sha256', body)}"`;
    const usual = method === 'PUT' ? 201 : sent.get('if-none-match') === etag ? 304 : 200;
    const status = file ? (file.status ?? usual) : 404;
    this.seen.push({ pop, method, path, headers: sent, status });
    return {
      status,
      headers: [
        ['etag', etag],
        ['content-type', type],
        ['cache-control', cacheControl],
        ['vary', 'accept-encoding'],
        ...(file?.headers ?? []),
      ],
      body: status === 200 ? body : '',
    };
  }
}
