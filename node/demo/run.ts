import type { Thread } from '../../forecasting/workers/thread.ts';
import type { EventData } from '../../protocol/ports/events.ts';
import { seededRandom } from '../../protocol/ports/random.ts';
import { type ClientResult, Clients } from './cluster/clients.ts';
import { Cluster } from './cluster/cluster.ts';
import { DecisionLog } from './cluster/decision-log.ts';
import type { FeedEvent } from './cluster/event-feed.ts';
import { MirrorLog } from './cluster/mirror-log.ts';
import { ORIGIN_PACE, type Origin, startOrigin } from './cluster/origin.ts';
import { type DemandTime, demandNow, demandTime, pause, play } from './cluster/player.ts';
import { type Pop, peerBytes } from './cluster/pop.ts';
import { Resolver } from './cluster/resolver.ts';
import { ExpectedContent } from './load/content.ts';
import { DEMO_HOST, itemAt, type Load } from './load/load.ts';
import { places, roundTripMs } from './load/places.ts';
import type { Findings } from './report/report.ts';
import type { PopProgress, Progress } from './report/view.ts';
import { type PurgeTrial, purgeTrial, type TrialContext } from './trials/purge.ts';
import { type RestartTrial, restartTrial } from './trials/restart.ts';
import { type TrialTargets, trialTargets } from './trials/targets.ts';

export interface RunOptions {
  readonly load: Load;
  readonly seed: number;
  readonly speed: number;
  readonly pops: number;
  /** Whether the PoPs run agreement. Otherwise, each plans from its own forecasts. */
  readonly agree: boolean;
}

/** Length of an epoch, real ms. */
const EPOCH_MS = 1_000;
/** Time for transfers in progress to finish after the load, real ms. */
const SETTLE_MS = 2_000;

/** One run of the demo: starts the origin, the cluster and the clients, plays the load, then runs the trials. */
export class Run {
  readonly #options: RunOptions;
  readonly #signal: AbortSignal;
  readonly #print: (text: string) => void;
  readonly #mirrors = new MirrorLog();
  readonly #decisions = new DecisionLog();
  readonly #epochs = { all: 0, agreed: 0 };
  readonly #results: ClientResult[] = [];
  readonly #wrong: string[] = [];
  readonly #tally = new Map<string, { requests: number; hits: number }>();
  readonly #expected: ExpectedContent;
  readonly #resolvers: Resolver[] = [];
  #origin: Thread<Origin> | undefined;
  #cluster: Cluster | undefined;
  #clients: Clients | undefined;
  #time: DemandTime | undefined;
  #began = 0;
  #phase = 'Start';
  #originBytes = 0;

  constructor(
    options: RunOptions,
    dependencies: { readonly signal: AbortSignal; readonly print: (text: string) => void },
  ) {
    this.#options = options;
    this.#signal = dependencies.signal;
    this.#print = dependencies.print;
    this.#expected = new ExpectedContent(options.load.files);
  }

  /** Directory with the data and logs of the PoPs, once it exists. */
  get directory(): string | undefined {
    return this.#cluster?.directory;
  }

  /** Runs the demo. Throws `CANCELLED` if the signal is aborted. */
  async findings(): Promise<Findings> {
    const startedAt = Date.now();
    const { load, seed, speed, agree } = this.#options;
    const origin = startOrigin({ seed, pace: ORIGIN_PACE, files: [...load.files.values()] });
    this.#origin = origin;
    const cluster = await this.#start(origin);
    const clients = await this.#connect(cluster);
    const before = await Promise.all(cluster.pops.map((pop) => pop.state()));
    const peerBefore = await peerBytes(cluster.pops);

    this.#phase = 'Load';
    this.#began = Date.now();
    // The demand clock has been running since the PoPs started, so the load is shifted by the startup time.
    const playTime = demandTime(load.start, this.#began, speed);
    const lateness = await play(load.requests, playTime, clients, {
      onResult: (result) => this.#observe(result),
      signal: this.#signal,
    });
    const loadEndMs = clients.elapsedMs();
    this.#check();
    const results = [...this.#results];
    this.#phase = 'Counting';
    await pause(SETTLE_MS, this.#signal);
    await this.#reconcile(cluster, loadEndMs);
    const counts = await origin.remote.counts();
    const after = await Promise.all(cluster.pops.map((pop) => pop.state()));
    const peerAfter = await peerBytes(cluster.pops);

    const targets = trialTargets(load.files, results);
    const change = (path: string) => origin.remote.change(path);
    const context = { pops: cluster.pops, clients, expected: this.#expected, change };
    const purges = await this.#purges(targets, context);
    this.#check();
    const restart = await this.#restart(targets.restartPath, context);
    this.#check();
    this.#phase = 'Stop';
    const exits = await cluster.stop();
    return {
      load,
      seed,
      speed,
      epochMs: EPOCH_MS,
      pops: cluster.pops.map(({ address }) => address),
      results,
      loadEndMs,
      lateness,
      mirrors: this.#mirrors,
      wrongAnswers: this.#wrong,
      originBytes: counts.bytes,
      originRequests: counts.requests,
      planning: agree ? 'agreed' : 'own',
      epochsAgreed: this.#epochs.agreed / Math.max(1, this.#epochs.all),
      decisions: this.#decisions.compare(),
      peerBytes: peerBefore === null || peerAfter === null ? null : peerAfter - peerBefore,
      epochs: Math.max(...after.map(({ epoch }, i) => epoch - itemAt(before, i).epoch)),
      purges,
      restart,
      crashes: cluster.crashes,
      exits,
      realSeconds: (Date.now() - startedAt) / 1000,
    };
  }

  /** Stops everything that the run started. Safe to call at any time and more than once. */
  async end(options: { readonly keep: boolean }): Promise<void> {
    this.#clients?.close();
    for (const resolver of this.#resolvers) resolver.close();
    await this.#cluster?.stop();
    await this.#origin?.terminate();
    if (!options.keep) await this.#cluster?.remove();
  }

  /** Kills the daemons without waiting, for use in an `exit` handler. */
  abandon(): void {
    for (const pop of this.#cluster?.pops ?? []) pop.abandon();
  }

  progress(): Progress {
    const { load, speed } = this.#options;
    const elapsed = this.#began === 0 ? 0 : (Date.now() - this.#began) * speed;
    return {
      phase: this.#phase,
      done: Math.min(1, elapsed / (load.end - load.start)),
      ...(this.#time !== undefined && { demandAt: demandNow(this.#time, Date.now()) }),
      pops: (this.#cluster?.pops ?? []).map((pop) => this.#popProgress(pop)),
      originBytes: this.#originBytes,
    };
  }

  #popProgress(pop: Pop): PopProgress {
    const tally = this.#tally.get(pop.address) ?? { requests: 0, hits: 0 };
    const mirrored = this.#mirrors.totals(pop.address);
    return { name: pop.name, up: pop.up, ...tally, ...mirrored };
  }

  async #start(origin: Thread<Origin>): Promise<Cluster> {
    const { load, seed, speed, pops, agree } = this.#options;
    const time = demandTime(load.start, Date.now(), speed);
    this.#time = time;
    const originPort = await origin.remote.listen('127.0.0.1');
    const cluster = await Cluster.prepare(
      { pops, originPort, time, epochMs: EPOCH_MS, agree },
      { onEvent: (pop, event) => this.#onEvent(pop, event) },
    );
    this.#cluster = cluster;
    this.#print(`${pops} PoPs in ${cluster.directory}, origin on port ${originPort}, seed ${seed}`);
    await cluster.start(this.#signal);
    this.#check();
    this.#print('All PoPs are connected');
    return cluster;
  }

  async #connect(cluster: Cluster): Promise<Clients> {
    for (const region of places(this.#options.pops).keys()) {
      const nearestFirst = [...cluster.pops].sort(
        (a, b) => roundTripMs(region, a.options.region) - roundTripMs(region, b.options.region),
      );
      const resolver = new Resolver(
        nearestFirst.map(({ address }) => ({ address, port: cluster.ports.dns })),
      );
      await resolver.open();
      this.#resolvers.push(resolver);
    }
    const clients = new Clients({ port: cluster.ports.http }, { resolvers: this.#resolvers });
    this.#clients = clients;
    return clients;
  }

  #check(): void {
    this.#signal.throwIfAborted();
  }

  #observe(result: ClientResult): void {
    this.#results.push(result);
    const tally = this.#tally.get(result.pop) ?? { requests: 0, hits: 0 };
    tally.requests += 1;
    if (result.cacheStatus.hit) tally.hits += 1;
    this.#tally.set(result.pop, tally);
    if (!result.cacheStatus.hit && result.cacheStatus.detail !== 'peer') {
      this.#originBytes += result.bytes;
    }
    this.#verify(result, (version) => version === 1);
  }

  /** Compares a response body with the origin's content for the version in its entity tag. */
  #verify(result: ClientResult, known: (version: number) => boolean): void {
    const { path, version, hash, status, pop } = result;
    if (status === 0 || status >= 500) return;
    const right =
      status === 200 &&
      version !== undefined &&
      known(version) &&
      hash === this.#expected.hash(path, version);
    if (!right) this.#wrong.push(`${path} from ${pop}: status ${status}, version ${version ?? 'unknown'}`);
  }

  #onEvent(pop: Pop, event: FeedEvent): void {
    if (event.type === 'epoch' && this.#phase === 'Load') {
      this.#epochs.all += 1;
      if (event.data.basis === 'agreed') this.#epochs.agreed += 1;
    }
    if (event.type === 'decision') this.#decisions.add(pop.name, event.data);
    if (event.type === 'mirror') this.#record(pop, event.data);
  }

  /** `at` is real Unix ms. Events from before the clients started are recorded at time 0. */
  #record(pop: Pop, { key, size, source, at }: EventData['mirror'] & { readonly at: number }): void {
    const atMs = (this.#clients?.elapsedMs() ?? 0) - (Date.now() - at);
    this.#mirrors.add({ pop: pop.address, path: pathOf(key), size, source, atMs: Math.max(0, atMs) });
  }

  /** Adds the mirrored replicas whose events were lost. They count as mirrored at `endMs`. */
  async #reconcile(cluster: Cluster, endMs: number): Promise<void> {
    for (const pop of cluster.pops) {
      for (const source of ['plan', 'speculative'] as const) {
        for (const { key, size } of await pop.mirrored(source)) {
          const path = pathOf(key);
          if (this.#mirrors.has(pop.address, path)) continue;
          this.#mirrors.add({ pop: pop.address, path, size, source, atMs: endMs });
        }
      }
    }
  }

  #restart(path: string, context: TrialContext): Promise<RestartTrial> {
    this.#phase = 'Kill and restart';
    const victim = itemAt(context.pops, context.pops.length - 1);
    this.#print(`Killing ${victim.name}, purging while it is down, then restarting it`);
    return restartTrial(victim, path, {
      ...context,
      random: seededRandom(this.#options.seed + 2),
      traffic: this.#options.load.requests.slice(-2_000),
      onResult: (result) => this.#verify(result, () => true),
    });
  }

  async #purges({ path, tag, tagged }: TrialTargets, context: TrialContext): Promise<readonly PurgeTrial[]> {
    this.#phase = 'Purge';
    this.#print(`Changing ${path} at the origin and purging it through ${itemAt(context.pops, 0).name}`);
    return [await purgeTrial('url', path, [path], context), await purgeTrial('tag', tag, tagged, context)];
  }
}

const pathOf = (key: string): string => (key.startsWith(`${DEMO_HOST}/`) ? key.slice(DEMO_HOST.length) : key);
