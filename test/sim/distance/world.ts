import { type Config, loadConfig } from '../../../node/config/config.ts';
import type { Pop } from '../../../node/daemon/pop.ts';
import type { Fields } from '../../../node/http/semantics/fields.ts';
import { contentRange, parseRanges } from '../../../node/http/semantics/ranges.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { PIECE_BYTES } from '../../../protocol/core/ports/blobs.ts';
import type { Acknowledged } from '../../../protocol/purge/notices/acknowledgments.ts';
import { addressIn, charterOf, credentialsOf, readRevocations, STALE_HOST } from '../cluster/operator.ts';
import { SIMULATED_ACME } from '../world/authority.ts';
import { CoalescingClock, EPOCH_MS, VirtualClock } from '../world/clock.ts';
import { VirtualNetwork } from '../world/links.ts';
import { ClusterNetwork } from '../world/network.ts';
import { bodyOf } from '../world/origin.ts';
import { SharedWork } from '../world/planner.ts';
import { SimulatedPop } from '../world/pop.ts';
import { SeededDraws } from '../world/random.ts';
import { type Handler, pause, type Reply, type ServerRequest, VirtualServer } from '../world/server.ts';

/** The PoPs. The first is beside the origin, and the other two are near each other. */
export const [NEAR, FAR, NEIGHBOR] = [0, 1, 2];
/** Times to the first byte of the origin, and round trips between the PoPs, ms. */
export const ORIGIN_MS = [50, 200, 200];
export const OCEAN_MS = 180;
export const NEIGHBOR_MS = 40;
export const FOLDER_HOST = 'folder.test';
/** Part of the time to the first byte that the origin takes itself, ms. */
const THINK_MS = 30;
const FIRST_WINDOW_BYTES = 14_480;
const SUMMARY_MS = 30_000;

/** Returns the body for a path that ends in `~SIZE`. */
export const bodyAt = (path: string, version = 1): Buffer =>
  bodyOf({ key: path, size: Number(/~(\d+)/.exec(path)?.[1]) }, version);

export interface Options {
  readonly mirror?: Partial<Config['mirror']>;
  readonly audit?: number;
  readonly memory?: Partial<Config['memory']>;
  readonly objects?: number;
  /** Addresses of fronts, which can state the scheme of a request. */
  readonly trusted?: readonly string[];
  /** Number of PoPs that start at once. */
  readonly running?: number;
  /** Number of further PoPs, which are beside the origin like the first. */
  readonly further?: number;
  /** Number of PoPs after those, which are as distant as the second. */
  readonly distant?: number;
  /** Replaces each part of a reply. */
  readonly forges?: (from: number, name: string, part: Uint8Array, request: Uint8Array) => Uint8Array;
  /** The PoPs that form a location, and the storage of each PoP. */
  readonly location?: { readonly pops: readonly number[]; readonly budget?: number };
  /** Receives each request, reply and gossip message, with the name of its protocol or topic. */
  readonly sent?: (to: number, name: string, bytes: Uint8Array, isCall: boolean) => void;
}

/** Three PoPs and an origin at fixed distances, on virtual time. */
export class DistantCluster {
  /** What the origin does, and has done. */
  readonly origin = {
    /** Responds in place of all that follows. */
    handler: undefined as Handler | undefined,
    state: 'up' as 'up' | 'down' | 'failing' | 'slow' | 'personal',
    cacheControl: 'max-age=3600',
    /** The version of all files, which is also their ETag. */
    version: 1,
    hasValidators: true,
    /** Further fields of all responses. */
    fields: [] as Fields,
    /** Documents by path. Their ETag follows from their length. */
    pages: new Map<string, { readonly type: string; readonly body: string }>(),
    /** Whether a body takes a round trip for each doubling of its size. */
    startsSlowly: false,
    /** Time that a piece of a body takes on each connection, ms. */
    pieceMs: 10,
    /** The PoPs that cannot reach it. */
    cutOff: [] as number[],
    /** The PoPs whose connections it refuses under the name `FOLDER_HOST`. */
    refusedAtFolder: [] as number[],
    /** Whether a request is allowed. Others get 404. */
    admits: (_headers: ReadonlyMap<string, string>, _pop: number): boolean => true,
    /** What goes wrong with a request: a late head, another status, or a long pause before the second piece. */
    faultOf: (_pop: number): { delayMs?: number; status?: number; stallMs?: number; cutMs?: number } => ({}),
    requests: 0,
    bytes: 0,
    /** Responses that are neither sent to their end nor closed. */
    open: 0,
    /** The PoP and the header fields of the last request. */
    last: undefined as { readonly pop: number; readonly headers: Fields } | undefined,
  };
  /** Names and values of the clients' header fields. */
  headers: string[] = [];
  /** Calls between PoPs by protocol. */
  readonly calls = new Map<string, number>();
  readonly network: ClusterNetwork;
  readonly #clock = new VirtualClock();
  readonly #pops: SimulatedPop[];
  /** The place of each PoP, as an index of `ORIGIN_MS`. */
  readonly #places: readonly number[];
  readonly #usedConnections = new Set<number>();

  private constructor(site: Partial<Site>, ownRequests: 'on' | 'off', options: Options) {
    const { mirror, audit = 0, further = 0, distant = 0, sent, forges, location } = options;
    const isMember = (pop: number) => location?.pops.includes(pop) ?? false;
    const places = [
      ...ORIGIN_MS.keys(),
      ...Array<number>(further).fill(NEAR),
      ...Array<number>(distant).fill(FAR),
    ];
    this.#places = places;
    const clock = this.#clock;
    const draws = new SeededDraws(1);
    const conditions = { loss: 0, duplicates: 0, minMs: 0, maxMs: 0, stragglers: 0 };
    const links = new VirtualNetwork(new CoalescingClock(clock), draws.apart().random, conditions);
    for (const [from, one] of places.entries())
      for (const [to, other] of places.entries())
        links.slow(from, to, ((one === NEAR) !== (other === NEAR) ? OCEAN_MS : NEIGHBOR_MS) / 2);
    for (const from of location?.pops ?? []) for (const to of location?.pops ?? []) links.slow(from, to, 1);
    const revocations = { read: readRevocations };
    const network = new ClusterNetwork(links, { clock, random: draws.apart().random, revocations });
    this.network = network;
    const base = loadConfig({ env: {}, cwd: '/' });
    const config = {
      ...base,
      p2p: { ...base.p2p, bootstrap: ['simulated'] },
      http: { ...base.http, ownRequests, trusted: options.trusted ?? [] },
      mirror: { ...base.mirror, ...mirror },
      storage: {
        ...base.storage,
        budget: location?.budget ?? 256 << 20,
        memory: 32 << 20,
        objects: options.objects ?? 10_000,
      },
      // These tests count origin requests, so each one says whether it wants audits.
      cluster: { ...base.cluster, audit },
      memory: { ...base.memory, history: 8 << 20, ...options.memory },
    };
    const reply = (name: string, bytes: Uint8Array, to: number) => {
      sent?.(to, name, bytes, false);
      return bytes;
    };
    const request: typeof reply = (protocol, bytes, to) => {
      this.calls.set(protocol, (this.calls.get(protocol) ?? 0) + 1);
      sent?.(to, protocol, bytes, true);
      return bytes;
    };
    const handler: Handler = (asked) => this.origin.handler?.(asked) ?? this.#reply(asked);
    const server = new VirtualServer(clock, handler);
    const ofFolder = new VirtualServer(clock, handler, {
      state: (pop) => (this.origin.refusedAtFolder.includes(pop) ? 'refusing' : 'up'),
    });
    const origin = { serverAt: (host: string) => (host === FOLDER_HOST ? ofFolder : server) };
    const work = new SharedWork();
    const charter = {
      ...charterOf(SUMMARY_MS, 1, site),
      ...(site.certificate && { acme: SIMULATED_ACME }),
    };
    this.#pops = credentialsOf(places.length, places.length, charter).map(
      (credentials, index) =>
        new SimulatedPop({
          index,
          credentials,
          config: isMember(index) ? { ...config, cluster: { ...config.cluster, location: 'here' } } : config,
          clock,
          network,
          origin,
          work,
          random: draws.apart().random,
          disk: { minMs: 1, maxMs: 1 },
          speed: 1,
          logLines: 0,
          lies: {
            network: {
              request,
              reply: (name, part, to, asked) => reply(name, forges?.(index, name, part, asked) ?? part, to),
              gossip: (...message) => [reply(...message)],
            },
          },
          happened: () => undefined,
        }),
    );
  }

  static async start(
    site: Partial<Site> = {},
    ownRequests: 'on' | 'off' = 'off',
    options: Options = {},
  ): Promise<DistantCluster> {
    const cluster = new DistantCluster(site, ownRequests, options);
    const started = Promise.all(cluster.#pops.slice(0, options.running).map((pop) => pop.start()));
    await cluster.#clock.runSettled(5_000);
    await started;
    return cluster;
  }

  pop(index: number): SimulatedPop {
    return this.#pops[index]!;
  }

  /** Lets virtual time pass, and returns the result of work that needs no more of it. */
  async pass<T>(ms: number, work?: Promise<T>): Promise<T | undefined> {
    await this.#clock.runSettled(ms);
    return work;
  }

  /** Lets virtual time pass until `work` has settled. */
  async finish<T>(work: T | Promise<T>): Promise<T> {
    let hasSettled = false;
    void Promise.allSettled([work]).then(() => {
      hasSettled = true;
    });
    await this.#clock.runSettled(60_000, () => hasSettled);
    return work;
  }

  /** Lets each PoP fetch a few small files of its own from a folder. */
  async warm(folder: string, size = 1000): Promise<void> {
    for (const pop of ORIGIN_MS.keys())
      for (const file of [1, 2]) await this.get(`/${folder}/${pop}-${file}~${size}`, pop);
  }

  /** Requests a file at some PoPs at once, and waits until the cluster knows who stores it. The counts start anew. */
  async get(path: string, ...pops: number[]) {
    const clock = this.#clock;
    const startedAt = clock.now;
    Object.assign(this.origin, { requests: 0, bytes: 0 });
    this.calls.clear();
    let hasEnded = false;
    const requests = pops.map(async (pop) => {
      const response = await this.#pops[pop]?.request(this.requestFor(path, pop));
      const source = response?.headers.get('cache-status')?.includes('detail=peer') ? 'peer' : 'origin';
      return {
        source,
        isWhole: response?.body.equals(bodyAt(path, this.origin.version)),
        ms: clock.now - startedAt,
        cookie: response?.headers.get('set-cookie'),
      };
    });
    const responses = Promise.all(requests).finally(() => {
      hasEnded = true;
    });
    await clock.runSettled(60_000, () => hasEnded);
    await clock.runSettled(1_000);
    return responses;
  }

  requestFor(path: string, pop: number) {
    return { host: STALE_HOST, path, address: addressIn(pop, 1), headers: this.headers };
  }

  running(index: number): Pop {
    return this.#pops[index]!.running!;
  }

  /** Starts a PoP, and lets `ms` pass. */
  async add(index: number, ms: number): Promise<void> {
    await Promise.all([this.#pops[index]!.start(), this.wait(ms)]);
  }

  /** Purges the site at the first PoP, and lets `ms` pass. The counts start anew. */
  async purge(ms: number): Promise<void> {
    Object.assign(this.origin, { requests: 0, bytes: 0 });
    await Promise.all([this.issuePurge(NEAR, ms), this.wait(ms)]);
  }

  issuePurge(pop: number, ms: number): Promise<Acknowledged> {
    const { store, sites, actors } = this.running(pop);
    const bodies = store.purges.purgesFor(
      sites.ofHost(STALE_HOST)!.id,
      { kind: 'prefix', prefix: '' },
      false,
    );
    const request = { kind: store.purges.name, bodies, wait: false };
    return actors.notices.ask<Acknowledged>((reply) => ({ type: 'issue', request, reply }), ms);
  }

  async wait(ms: number): Promise<void> {
    await this.#clock.runSettled(ms);
  }

  /** Waits until the next summaries are `aheadMs` away. */
  async waitUntilSummaries(aheadMs: number): Promise<void> {
    await this.wait(SUMMARY_MS - ((EPOCH_MS + this.#clock.now + aheadMs) % SUMMARY_MS));
  }

  after(ms: number, work: () => void): void {
    this.#clock.after(ms, work);
  }

  /** Ends a PoP without notice, now or after some ms. */
  crash(pop: number, afterMs = 0): void {
    this.after(afterMs, () => this.#pops[pop]?.crash());
  }

  stop(): void {
    for (const pop of this.#pops) pop.crash();
  }

  async #reply({ pop, connection, target, fields }: ServerRequest): Promise<Reply | 'reset'> {
    const { origin } = this;
    const clock = this.#clock;
    const originMs = ORIGIN_MS[this.#places[pop] ?? NEAR] ?? 0;
    const headers = new Map(fields);
    // An origin that is down has lost its connections, so it does not see a request on a used one.
    if (origin.state === 'down' && this.#usedConnections.has(connection)) return 'reset';
    this.#usedConnections.add(connection);
    origin.requests += 1;
    origin.last = { pop, headers: fields };
    const { delayMs, status, stallMs, cutMs } = origin.faultOf(pop);
    await pause(clock, delayMs ?? (origin.state === 'slow' ? 3_000 : originMs));
    if (status) return { status };
    if (origin.state === 'down' || origin.cutOff.includes(pop)) return 'reset';
    if (!origin.admits(headers, pop)) return { status: 404 };
    const page = origin.pages.get(target);
    // A path that names no size has no body here.
    if (!page && !/~\d/.test(target)) return 'reset';
    const whole =
      origin.state === 'failing'
        ? Buffer.alloc(0)
        : page
          ? Buffer.from(page.body)
          : bodyAt(target, origin.version);
    const [range] = parseRanges(headers.get('range') ?? '', whole.length) ?? [];
    const body = whole.subarray(range?.start, range?.end);
    async function* pieces() {
      if (cutMs) await pause(clock, cutMs);
      let window = origin.startsSlowly ? FIRST_WINDOW_BYTES : Number.POSITIVE_INFINITY;
      for (let at = 0; at < body.length; window *= 2) {
        const piece = body.subarray(at, at + Math.min(window, PIECE_BYTES));
        if (at === PIECE_BYTES && stallMs) await pause(clock, stallMs);
        if (at > 0) await pause(clock, window <= 4 * PIECE_BYTES ? originMs - THINK_MS : origin.pieceMs);
        at += piece.length;
        yield piece;
      }
    }
    origin.open += 1;
    return {
      status: origin.state === 'failing' ? 503 : range ? 206 : 200,
      headers: [
        ...(origin.hasValidators ? [['etag', `"${page?.body.length ?? origin.version}"`] as const] : []),
        ...(page ? [['content-type', page.type] as const] : []),
        ...origin.fields,
        ['accept-ranges', 'bytes'],
        ['cache-control', ['failing', 'personal'].includes(origin.state) ? 'no-store' : origin.cacheControl],
        ...(origin.state === 'personal' ? [['set-cookie', 'id=1'] as const] : []),
        ['content-length', String(body.length)],
        ...(range ? [['content-range', contentRange(range, whole.length)] as const] : []),
      ],
      body: pieces(),
      fault: cutMs ? { at: 0, kind: 'reset' } : undefined,
      sent(bytes) {
        origin.bytes += bytes;
      },
      ended() {
        origin.open -= 1;
      },
    };
  }
}
