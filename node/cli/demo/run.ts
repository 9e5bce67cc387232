import { seededRandom } from '../../../protocol/core/ports/random.ts';
import type { Thread } from '../../../protocol/core/ports/threads.ts';
import type { DaemonEvent } from '../../client/events.ts';
import { bytes } from '../../platform/terminal.ts';
import { type ClientResult, DemoClients, hasFailed } from './cluster/clients.ts';
import { DemoCluster } from './cluster/cluster.ts';
import { DecisionLog } from './cluster/decision-log.ts';
import { ORIGIN_PACE, type Origin, startOrigin } from './cluster/origin.ts';
import { demandTime, play } from './cluster/player.ts';
import type { DemoPop } from './cluster/pop.ts';
import { DemoResolver } from './cluster/resolver.ts';
import { purgeDrill } from './drills/purge.ts';
import { restartDrill } from './drills/restart.ts';
import { drillTargets } from './drills/targets.ts';
import { ExpectedContent } from './load/content.ts';
import { DEMO_HOST, itemAt } from './load/load.ts';
import { LOOPBACK, places, roundTripMs } from './load/places.ts';
import type { DemoFindings, MirrorRecord, RunOptions } from './report/report.ts';
import type { View } from './report/view.ts';

const FAILURES_SHOWN = 5;

/** One run of the demo: starts the origin, the cluster and the clients, plays the load, then runs the drills. */
export class DemoRun {
  readonly #options: RunOptions;
  readonly #signal: AbortSignal;
  readonly #view: View;
  readonly #mirrors: MirrorRecord[] = [];
  readonly #decisions = new DecisionLog();
  readonly #wrong: string[] = [];
  readonly #expected: ExpectedContent;
  readonly #resolvers: DemoResolver[] = [];
  readonly #origin: Thread<Origin>;
  #cluster: DemoCluster | undefined;
  #clients: DemoClients | undefined;
  readonly #pastPaths: ReadonlySet<string>;
  #failures = 0;
  #hasShownBurst = false;
  #hasShownForecast = false;

  constructor(options: RunOptions, dependencies: { readonly signal: AbortSignal; readonly view: View }) {
    const { seed, load } = options;
    this.#options = options;
    this.#signal = dependencies.signal;
    this.#view = dependencies.view;
    this.#pastPaths = new Set(load.past?.map(({ path }) => path));
    this.#expected = new ExpectedContent(load.files);
    this.#origin = startOrigin({ seed, pace: ORIGIN_PACE, files: [...load.files.values()] });
  }

  /** Directory with the data and logs of the PoPs, once it exists. */
  get directory(): string | undefined {
    return this.#cluster?.directory;
  }

  /** Runs the demo. Throws `CANCELLED` if the signal is aborted. */
  async findings(): Promise<DemoFindings> {
    const startedAt = Date.now();
    const cluster = await this.#start();
    const clients = await this.#connect(cluster);
    const played = await this.#play(cluster, clients);
    const drills = await this.#drills(cluster, clients);
    const exits = await cluster.stop();
    return {
      ...this.#options,
      ...played,
      ...drills,
      wrongResponses: this.#wrong,
      decisions: this.#decisions.compare(),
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
    await this.#origin.terminate();
    if (!options.keep) await this.#cluster?.remove();
  }

  /** Kills the daemons without waiting, for use in an `exit` handler. */
  abandon(): void {
    for (const pop of this.#cluster?.pops ?? []) pop.abandon();
  }

  async #start(): Promise<DemoCluster> {
    const { load, speed, pops, planning, epochMs, storageBytes } = this.#options;
    const originPort = await this.#origin.remote.listen(LOOPBACK);
    const time = demandTime(load.start, Date.now(), speed);
    this.#cluster = await DemoCluster.prepare(
      { pops, originPort, time, epochMs, storageBytes, agree: planning === 'agreed' },
      { onEvent: (pop, event) => this.#onEvent(pop, event) },
    );
    this.#view.step(
      `Starting ${pops} real PoPs with only ${bytes(storageBytes)} each. The origin takes ${ORIGIN_PACE.latencyMs.join(' to ')} ms to respond.`,
    );
    await this.#cluster.start(this.#signal);
    this.#view.step(`Watch them in the dashboard: ${await itemAt(this.#cluster.pops, 0).dashboardLink()}`);
    return this.#cluster;
  }

  async #connect(cluster: DemoCluster): Promise<DemoClients> {
    for (const region of places(this.#options.pops).keys()) {
      const nearestFirst = cluster.pops.toSorted(
        (a, b) => roundTripMs(region, a.options.region) - roundTripMs(region, b.options.region),
      );
      const resolver = new DemoResolver(
        nearestFirst.map(({ options }) => ({ address: LOOPBACK, port: options.ports.dns })),
      );
      await resolver.open();
      this.#resolvers.push(resolver);
    }
    const ports = new Map(cluster.pops.map(({ address, options }) => [address, options.ports.http]));
    this.#clients = new DemoClients({ ports }, { resolvers: this.#resolvers });
    return this.#clients;
  }

  async #play({ pops }: DemoCluster, clients: DemoClients) {
    const { load, speed } = this.#options;
    const before = await itemAt(pops, 0).state();
    const results: ClientResult[] = [];
    const scenes = [...load.scenes];
    await this.#origin.remote.begin(speed);
    // The demand clock has been running since the PoPs started, so the load is shifted by the startup time.
    const playing = play(load.requests, demandTime(load.start, Date.now(), speed), clients, {
      signal: this.#signal,
      onResult: (result) => {
        if (this.#signal.aborted) return;
        results.push(result);
        this.#verify(result);
        if (hasFailed(result)) this.#showFailure(result);
        this.#view.progress(results.length / load.requests.length);
        if (scenes[0] === undefined || result.at < scenes[0].at) return;
        this.#view.step(scenes[0].text);
        scenes.shift();
      },
    });
    const importing = itemAt(pops, 0).ingest(load);
    // A failure is thrown below, once the clients have stopped.
    importing.catch(() => undefined);
    const lateness = await playing;
    this.#view.hideProgress();
    this.#signal.throwIfAborted();
    await importing;
    const after = await Promise.all(pops.map((pop) => pop.state()));
    const pulled = await Promise.all(pops.map((pop) => pop.pulledBytes()));
    return {
      results,
      lateness,
      mirrors: [...this.#mirrors],
      fetches: await this.#origin.remote.fetches(),
      copies: (await Promise.all(pops.map((pop) => pop.copies()))).flat(),
      peerBytes: pulled.reduce((sum, one) => sum + one, 0),
      storedBytes: Math.max(...after.map(({ diskBytes }) => diskBytes)),
      epochs: itemAt(after, 0).epoch - before.epoch,
    };
  }

  async #drills({ pops }: DemoCluster, clients: DemoClients) {
    const { load, seed } = this.#options;
    // The live event is over, so the drills use the other files.
    const traffic = load.requests.filter(({ path }) => load.files.get(path)?.publishedMs === undefined);
    const { path, tag, tagged, restartPath } = drillTargets(load.files, traffic);
    const change = (changed: string) => this.#origin.remote.change(changed);
    const context = { pops, clients, expected: this.#expected, change };
    this.#view.step('Popular files change and are purged. No PoP may serve the old ones again.');
    const purges = [
      await purgeDrill('url', path, [path], context),
      await purgeDrill('tag', tag, tagged, context),
    ];
    this.#signal.throwIfAborted();
    const victim = itemAt(pops, pops.length - 1);
    this.#view.step(
      `The PoP ${victim.name} is killed and misses a purge. It must catch up when it restarts.`,
    );
    const restart = await restartDrill(victim, restartPath, {
      ...context,
      traffic,
      random: seededRandom(seed),
      onResult: (result) => this.#verify(result),
    });
    this.#signal.throwIfAborted();
    return { purges, restart };
  }

  #showFailure({ path, pop, status, error = `status ${status}` }: ClientResult): void {
    this.#failures += 1;
    if (this.#failures <= FAILURES_SHOWN) this.#view.step(`${path} failed at ${pop || 'DNS'}: ${error}`);
  }

  /** Compares a response body with the origin's content for the version in its entity tag. */
  #verify({ path, version, hash, status, pop }: ClientResult): void {
    if (hasFailed({ status })) return;
    if (status === 200 && version !== undefined && hash === this.#expected.hash(path, version)) return;
    this.#wrong.push(`${path} from ${pop}: status ${status}, version ${version ?? 'unknown'}`);
  }

  #onEvent(pop: DemoPop, event: DaemonEvent): void {
    if (event.type === 'decision') this.#decisions.add(pop.name, event.data);
    if (event.type !== 'mirror') return;
    const { key, source, at } = event.data;
    const path = key.slice(DEMO_HOST.length);
    this.#mirrors.push({ pop: pop.address, path, source, at });
    if (source === 'plan' && this.#pastPaths.has(path) && !this.#hasShownForecast) {
      this.#hasShownForecast = true;
      this.#view.step(`The PoPs forecast a rush hour. ${pop.name} replicates ${path}.`);
    }
    if (source !== 'speculative' || this.#hasShownBurst) return;
    this.#hasShownBurst = true;
    this.#view.step(`A PoP reports a burst. ${pop.name} replicates ${path} without waiting for a forecast.`);
  }
}
