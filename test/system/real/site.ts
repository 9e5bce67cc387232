import assert from 'node:assert';
import { METHODS, type Result } from '../../../node/admin/rpc/methods/methods.ts';
import { SPREAD_MS } from '../../../protocol/sites/periods.ts';
import { startCluster, type TestCluster } from '../../e2e/cluster.ts';
import { type Daemon, until } from '../../e2e/daemon.ts';
import { isAudit } from '../../support/audits.ts';
import { parseMetrics, scrape } from '../../support/prometheus-text.ts';
import { elapse } from '../../support/real-time.ts';
import { isMarked, pathOf } from './harness/messages.ts';
import { isCheck, Relay, type Relayed } from './relay.ts';
import type { Stage } from './stage.ts';

export interface SiteOptions {
  /** Port of the origin. */
  readonly port: number;
  /** Round trip from the PoPs to the origin. */
  readonly roundTripMs?: number;
  /** Default: 2. */
  readonly pops?: number;
  /** Further keys of the site in the charter. */
  readonly toml?: string;
  /** Default: the charter's default. With a short epoch, a test sees sooner what the cluster requests on its own. */
  readonly epoch?: string;
  /** See `startCluster`. */
  readonly waitsForPeers?: boolean;
  /** Further flags of each PoP. */
  readonly flags?: readonly string[];
  /** Further flags of one PoP. */
  readonly flagsOf?: (pop: number) => readonly string[];
}

/** Numbers of requests during one run of a client. */
export interface Run {
  readonly clients: number;
  readonly origin: number;
  /** Requests that a PoP served fresh from its own store, without a peer or the origin. */
  readonly hits: number;
  /** Bytes that the clients received, with headers. */
  readonly bytes: number;
  /** The requests at the origin, one in each line, for the message of a failed assertion. */
  readonly listing: string;
}

/** How long the origin must get no request, before the work that a run has caused counts as done. */
const QUIET_MS = 2_500;

export const httpPortOf = (pop: Daemon | undefined): number => Number(pop?.ready.http?.split(':').at(-1));

async function totalOf(pops: readonly Daemon[], pattern: RegExp): Promise<number> {
  const texts = await Promise.all(pops.map(scrape));
  return texts
    .flatMap((text) => [...parseMetrics(text)])
    .filter(([series]) => pattern.test(series))
    .reduce((sum, [, count]) => sum + count, 0);
}

/** Returns the number of requests that PoPs have served fresh from their own stores. */
export const hitsOf = (pops: readonly Daemon[]): Promise<number> =>
  totalOf(pops, /^http_requests_total\{.*cache="hit"/);

/** Waits until all PoPs have activated a version of the charter. It needs a short epoch. */
export const untilActivated = (pops: readonly Daemon[], version: number): Promise<void> =>
  until('all PoPs have activated the charter', async () => {
    const texts = await Promise.all(pops.map(scrape));
    return texts.every((text) => parseMetrics(text).get('charter_version') === version);
  });

/** Waits until a PoP has read a watched index, and all that it names. Only later files count as new. */
export const untilWatched = (pops: readonly Daemon[], url: string): Promise<void> =>
  until(`${url} is watched`, async () => {
    const lists = await Promise.all(pops.map((pop) => pop.rpc<Result<'watched'>>('watched')));
    const rows = lists.flatMap(({ indexes }) => indexes).filter(({ index }) => `http://${index}` === url);
    if (rows.some(({ checkedAt, failure }) => checkedAt !== null && failure === null)) return true;
    throw new Error(JSON.stringify(rows));
  });

/** Waits until all PoPs have copied the URLs completely. It asks without causing demand. */
export async function untilCopied(pops: readonly Daemon[], urls: readonly string[]): Promise<void> {
  for (const [pop, resource] of pops.flatMap((one) => urls.map((url) => [one, url] as const)))
    await until(`${pop.ready.name} has copied ${resource}`, async () => {
      const { steps } = await pop.rpc<Result<'explain'>>('explain', { resource });
      if (steps.some(({ step, code }) => step === 'transfer' && (code === null || code === 'left-to-client')))
        return true;
      // A parent has fetched it for the replica of another PoP, without a transfer of its own.
      if (steps.some(({ step, facts }) => step === 'serving' && facts.source === 'plan')) {
        const { slices, storedSlices } = await pop.rpc<Result<'tag'>>('tag', { resource });
        return storedSlices === slices;
      }
      throw new Error(JSON.stringify(steps));
    });
}

/** An origin behind a cluster of real PoPs. Relays record the requests on both sides of the cluster. */
export class Site {
  readonly origin: Relay;
  readonly cluster: TestCluster;
  readonly #stage: Stage;
  readonly #visitors: Relay[] = [];
  #networks = 0;

  private constructor(stage: Stage, origin: Relay, cluster: TestCluster) {
    this.#stage = stage;
    this.origin = origin;
    this.cluster = cluster;
  }

  static async start(stage: Stage, options: SiteOptions): Promise<Site> {
    const { port, roundTripMs = 0, pops = 2, toml = '', epoch, flags = [], waitsForPeers = false } = options;
    const origin = await Relay.start(stage, { port, roundTripMs });
    const cluster = await startCluster(stage.folder('cluster'), pops, {
      origin: origin.url,
      site: toml,
      waitsForPeers,
      charter: (text) => text.replace(/^epoch = .*\nhorizon = .*\n/, epoch ? `epoch = "${epoch}"\n` : ''),
      flags: (pop) => [...flags, ...(options.flagsOf?.(pop) ?? [])],
    });
    stage.defer(() => Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL'))));
    await cluster.meshed();
    return new Site(stage, origin, cluster);
  }

  /**
   * Returns a way to a PoP for one visitor. Whatever connects to its `url` arrives from `route.from`, in a client network
   * of its own. Quotas apply to it, because only 127.0.0.1 is exempt.
   */
  async visitor(pop = 0): Promise<Relay> {
    const from = `127.1.${++this.#networks}.7`;
    const visitor = await Relay.start(this.#stage, { port: httpPortOf(this.cluster.pops[pop]), from });
    this.#visitors.push(visitor);
    return visitor;
  }

  /** Sends the new connections of a visitor to another PoP, as DNS would. */
  move(visitor: Relay, pop: number): void {
    visitor.route = { ...visitor.route, port: httpPortOf(this.cluster.pops[pop]) };
  }

  /** Returns the number of fetches that the PoPs have repeated because a peer or parent was late. */
  repeats(): Promise<number> {
    return totalOf(this.cluster.pops, /^(pull_failures|shielded_requests)_total\{.*"PEER_TIMEOUT"/);
  }

  /**
   * Returns the requests at the origin since a moment, without audits and `repeats`. The latter look like any other repeated fetch, so
   * only as many are left out as the PoPs report.
   */
  async fetches(since = { requests: 0, repeats: 0 }): Promise<Relayed[]> {
    const count = (await this.repeats()) - since.repeats;
    const { requests } = this.origin;
    const recent = requests.slice(since.requests).filter((one) => !isAudit(one));
    const isRepeat = (one: Relayed) =>
      one.method === 'GET' &&
      !isCheck(one) &&
      !one.headers['if-none-match'] &&
      requests.some((earlier) => earlier.at < one.at && pathOf(earlier) === pathOf(one));
    // A path that is fetched for every client is the least likely to have been repeated by chance.
    const timesOf = (one: Relayed) => requests.filter((other) => pathOf(other) === pathOf(one)).length;
    // The reloads of a playlist differ only in their queries, and slices in their ranges.
    const isExact = (one: Relayed) =>
      requests.some(
        ({ at, target, headers }) =>
          at < one.at && target === one.target && headers.range === one.headers.range,
      );
    const repeats = recent
      .filter(isRepeat)
      .sort(
        (a, b) =>
          Number(isExact(b)) - Number(isExact(a)) ||
          Number(isMarked(b)) - Number(isMarked(a)) ||
          timesOf(a) - timesOf(b),
      )
      .slice(0, count);
    return recent.filter((one) => !repeats.includes(one));
  }

  /**
   * Counts the requests that `work` causes, including those that the PoPs send on their own soon afterwards. The checks
   * of watched indexes follow a schedule, so they do not count. Nor do audits, `repeats`, or the one 304 with which the origin
   * confirms a preset's file for other addresses, whenever an epoch first replicates it.
   */
  async count(work: () => Promise<unknown>): Promise<Run> {
    const sent = () => this.#visitors.reduce((sum, { requests }) => sum + requests.length, 0);
    const received = () => this.#visitors.reduce((sum, visitor) => sum + visitor.received, 0);
    const [clients, requests, bytes, hits, repeats] = [
      sent(),
      this.origin.requests.length,
      received(),
      await hitsOf(this.cluster.pops),
      await this.repeats(),
    ];
    await work();
    await until('the origin gets no more requests', async () => {
      const before = this.origin.requests.length;
      await elapse(QUIET_MS, 'silence');
      return this.origin.requests.slice(before).every(isCheck);
    });
    const confirmations = this.origin.requests.filter((one) => isMarked(one) && one.response?.status === 304);
    const isFirstConfirmation = (one: Relayed) =>
      confirmations.find(({ target }) => target === one.target) === one;
    const lines = (await this.fetches({ requests, repeats }))
      .filter((request) => !isCheck(request) && !isFirstConfirmation(request))
      .map(({ method, target, headers }) => [method, target, headers.range, headers['user-agent']].join(' '));
    return {
      clients: sent() - clients,
      origin: lines.length,
      hits: (await hitsOf(this.cluster.pops)) - hits,
      bytes: received() - bytes,
      listing: lines.join('\n'),
    };
  }

  /** Prints what `presage advise` says at the first PoP, and returns the presets that it proposes. */
  async advisedPresets(): Promise<string[]> {
    const advice = await this.cluster.pops[0]!.rpc<Result<'advise'>>('advise');
    process.stdout.write(`${METHODS.advise.print?.(advice)}\n\n`);
    return advice.sites.flatMap(({ proposals }) => proposals.flatMap(({ preset }) => preset ?? []));
  }

  /** Adds a preset and further keys to the site in a new charter, and waits until all PoPs follow it. It needs a short epoch. */
  async adopt(preset: string, keys = ''): Promise<void> {
    await this.cluster.updateCharter(0, (toml) => `${toml}preset = "${preset}"\n${keys}\n`);
    await untilActivated(this.cluster.pops, 2);
    // A preset may change `originHost`. Replicas that arrive around such a move are set aside.
    await elapse(SPREAD_MS, 'expiry');
  }

  /**
   * Runs a client twice at the first PoP, then at the second, and prints the counts. Fails if, after the first run, the
   * origin gets more requests than the client has sent. `client` must start without a cache of its own.
   */
  async runs(name: string, client: (visitor: Relay) => Promise<unknown>, way?: Relay) {
    const visitor = way ?? (await this.visitor());
    const first = await this.count(() => client(visitor));
    const second = await this.count(() => client(visitor));
    this.move(visitor, 1);
    const elsewhere = await this.count(() => client(visitor));
    const cells = Object.entries({ first, second, elsewhere }).map(([run, { clients, origin, hits }]) =>
      `${run} ${clients}/${origin}/${hits}`.padEnd(22),
    );
    process.stdout.write(
      `requests of clients/at the origin/hits | ${name.padEnd(22)} | ${cells.join(' | ')}\n`,
    );
    for (const { clients, origin, listing } of [second, elsewhere])
      assert(origin <= clients, `for ${clients} requests of ${name}, the origin got ${origin}:\n${listing}`);
    return { first, second, elsewhere };
  }
}
