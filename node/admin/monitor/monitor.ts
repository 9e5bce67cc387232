import type { ActorRef } from '../../../actors/kernel/actor.ts';
import type { Supervisor } from '../../../actors/kernel/supervisor.ts';
import { INTENSITY } from '../../../actors/supervision/intensity.ts';
import { CHECKS_PROTOCOL } from '../../../protocol/admin/checks/messages.ts';
import { GAIN_PROTOCOL } from '../../../protocol/admin/monitoring/gain-ledger.ts';
import { COPIES_PROTOCOL } from '../../../protocol/admin/monitoring/messages.ts';
import { SITES_PROTOCOL, type SitesRequest } from '../../../protocol/admin/monitoring/site-messages.ts';
import type { Key16, PopId } from '../../../protocol/core/ids.ts';
import type { PopEvent } from '../../../protocol/core/ports/events.ts';
import type { HistoryResult } from '../rpc/methods/history.ts';
import type { Overview } from '../rpc/methods/overview.ts';
import type { SitesQuery, SitesResult } from '../rpc/methods/sites.ts';
import type { Spread } from '../rpc/methods/spread.ts';
import type { TailQuery, TailResult } from '../rpc/methods/tail.ts';
import type { TopQuery, TopResult } from '../rpc/methods/top.ts';
import type { CheckResults } from '../rpc/results/checks.ts';
import type { Reported } from '../rpc/results/clients.ts';
import type { ClusterHealth } from '../rpc/results/cluster-health.ts';
import type { Gain, GainQuery } from '../rpc/results/gain.ts';
import { clusterChecks, ownChecks } from './checks.ts';
import { GainReporter } from './gain.ts';
import type { MonitorParts } from './parts.ts';
import { type Placements, placementsOf } from './placements.ts';
import {
  type MonitorSurvey,
  type OwnHealth,
  Recorder,
  type RecorderInput,
  type RecorderMessage,
} from './recorder.ts';
import { ReplicationLog } from './replication-log.ts';
import { RequestViews } from './requests.ts';
import { announcements } from './resources.ts';
import { SiteReporter } from './site-reporter.ts';

// Monitoring without a central server. An operator needs to see the whole cluster from any PoP, most of all when
// another one is down. Each PoP therefore gossips a short report, every five seconds in a small cluster, and records
// those of all others (recorder.ts). Details of sites, URLs, checks and single resources are queried from peers on demand.
//
// nyc1 loses power. `presage overview` and the dashboard on fra1 show it as lost, with its last report and the PoP that
// takes over its clients. Its traffic history is still available, because fra1 has recorded it.
//
// - The result is this PoP's view, and needs no quorum. During a partition, two PoPs can show different states.
// - A report is current for three intervals. An older one is shown only for a lost PoP.
// - The recorder has a supervisor outside the tree of the PoP, so its failures restart nothing else.

/** Longest wait for the recorder, which may still be loading its history, and for its last write, real ms. */
const LOAD_MS = 60_000;
const STOP_MS = 5_000;
/** Longest wait for a peer's word on the rows of a list, real ms. */
const PLACEMENTS_MS = 1_000;

/** Shows the state of the cluster to operators. */
export class Monitor {
  readonly #parts: MonitorParts;
  readonly #replications: ReplicationLog;
  readonly #sites: SiteReporter;
  readonly #gains: GainReporter;
  readonly #requests: RequestViews;
  readonly #actor: ActorRef<RecorderMessage>;
  readonly #supervisor: Supervisor;
  readonly #started: Promise<void>;
  readonly #unsubscribe: () => void;
  /** The running behavior, only to be read. */
  #recorder: Pick<Recorder, 'health' | 'since' | 'peerProblems'> | undefined;

  constructor(parts: MonitorParts) {
    const { actors, events, streams, log } = parts;
    const { system } = actors;
    this.#parts = parts;
    this.#replications = new ReplicationLog(parts);
    this.#unsubscribe = events.subscribe((event) => this.#replications.record(event as PopEvent));
    streams.handle(COPIES_PROTOCOL, (_from, keys) => this.#describe(keys));
    this.#sites = new SiteReporter(parts);
    streams.handle(SITES_PROTOCOL, async (_from, request) => this.#sites.report(request));
    this.#gains = new GainReporter(parts);
    streams.handle(GAIN_PROTOCOL, async (_from, request) => this.#gains.report(request));
    streams.handle(CHECKS_PROTOCOL, async (from, request) => ownChecks(parts, from, request));
    this.#requests = new RequestViews(parts);
    this.#actor = system.reference('monitor', { capacity: 4_096, overflow: 'refuse' });
    system.run<RecorderMessage, RecorderInput>(this.#actor, (context) => {
      const recorder = new Recorder(parts, this.#replications, this.#sites, this.#gains, context);
      this.#recorder = recorder;
      return recorder;
    });
    this.#supervisor = system.group('monitoring', 'one-for-one', INTENSITY, [this.#actor]);
    // A stopped actor refuses its messages, which would otherwise wait forever.
    this.#supervisor.onFailure = () => void this.#supervisor.stop(STOP_MS);
    this.#started = this.#supervisor.start().catch((error) => log.error('monitoring failed', { error }));
  }

  /** Returns when a PoP was first seen, was lost or came back, Unix ms. */
  since(pop: PopId): number | undefined {
    return this.#recorder?.since(pop);
  }

  /** Returns the problems in the current reports of the other PoPs. Waits for nothing. */
  peerProblems(): Reported[] {
    return this.#recorder?.peerProblems() ?? [];
  }

  /** See `Recorder.health`. Waits for nothing. */
  health(own: OwnHealth): ClusterHealth | undefined {
    return this.#recorder?.health(own);
  }

  async sites(query: SitesQuery): Promise<SitesResult> {
    const { sitesOf } = await import('./sites.ts');
    const own = (request: SitesRequest) => this.#sites.report(request);
    return sitesOf(this.#parts, (await this.#survey()).pops, own, query);
  }

  gain(query: GainQuery): Promise<Gain> {
    return this.#gains.ofCluster(query);
  }

  recentGain(): ReturnType<GainReporter['forStatus']> {
    return this.#gains.forStatus();
  }

  async top(query: TopQuery): Promise<TopResult> {
    return this.#requests.top((await this.#survey()).pops, query);
  }

  async tail(query: TailQuery): Promise<TailResult> {
    return this.#requests.tail((await this.#survey()).pops, query);
  }

  checks(site?: string): Promise<CheckResults> {
    return clusterChecks(this.#parts, site);
  }

  history(pop: string | undefined, spanMs: number): Promise<HistoryResult> {
    return this.#actor.ask((reply) => ({ type: 'history', pop, spanMs, reply }), LOAD_MS);
  }

  async overview(): Promise<Overview> {
    const { overviewOf } = await import('./overview.ts');
    return overviewOf(this.#parts, await this.#survey(), (keys) => this.placements(keys));
  }

  /** Returns the state of resources at each PoP. */
  async placements(keys: readonly Key16[]): Promise<Placements> {
    return placementsOf(this.#parts, (await this.#survey()).pops, this.#describe, keys, PLACEMENTS_MS);
  }

  async spread(resource: string | undefined): Promise<Spread[]> {
    const { spreadOf } = await import('./spread.ts');
    return spreadOf(this.#parts, (await this.#survey()).pops, this.#describe, resource);
  }

  async close(): Promise<void> {
    this.#unsubscribe();
    await this.#started;
    await this.#supervisor.stop(STOP_MS);
  }

  readonly #describe = async (keys: Key16[]) => {
    const announced = Map.groupBy(await announcements(this.#parts), ({ key16 }) => key16);
    return Promise.all(keys.map((key16) => this.#replications.describe(key16, announced.get(key16))));
  };

  #survey(): Promise<MonitorSurvey> {
    return this.#actor.ask((reply) => ({ type: 'survey', reply }), LOAD_MS);
  }
}
