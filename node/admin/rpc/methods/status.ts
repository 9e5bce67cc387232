import * as v from 'valibot';
import type { ForecasterStatus } from '../../../../actors/forecasts/forecaster.ts';
import type { NoticesStatus } from '../../../../actors/invalidation/notices.ts';
import type { ReplicatorStatus } from '../../../../actors/replication/replicator.ts';
import type { WarmerStatus } from '../../../../actors/replication/warming/warmer.ts';
import type { Actors } from '../../../../actors/supervision/actors.ts';
import type { NetworkTrainer } from '../../../../forecasting/training/trainer.ts';
import type { World } from '../../../../protocol/core/ports/world.ts';
import { lacksOf, PROBLEMS, type Problem } from '../../../../protocol/core/problems.ts';
import type { ClusterDocuments } from '../../../cluster/documents.ts';
import type { Identity } from '../../../cluster/identity.ts';
import type { Config } from '../../../config/config.ts';
import type { Edge } from '../../../http/edge.ts';
import type { SignalSources } from '../../../ingest/signals/sources.ts';
import type { Network } from '../../../p2p/network/network.ts';
import type { MetricsRegistry } from '../../../platform/metrics.ts';
import { VERSION } from '../../../platform/version.ts';
import type { Store } from '../../../storage/storage.ts';
import { auditsOf } from '../results/audits.ts';
import type { CheckResults, CheckSource } from '../results/checks.ts';
import { failingSitesOf, type Reported } from '../results/clients.ts';
import { type DrainNeeds, drainStateOf } from '../results/drain-state.ts';
import { prefetchUnsetOf } from '../results/prefetch.ts';
import { hasProblems, printStatus, type Status, statusResult } from '../results/status.ts';
import { type UnsharedNeeds, unsharedOf } from '../results/unshared.ts';
import { warmingOf } from '../results/warming.ts';
import { forecasterStatus, replicatorStatus } from './actor-queries.ts';
import { ASK_MS, method } from './method.ts';

/** Health of the daemon process. */
export interface StatusHealth {
  readonly ready: boolean;
  /** Unix ms. */
  readonly startedAt: number;
  readonly addresses: {
    readonly http?: string | undefined;
    readonly dns?: string;
    readonly rpc: readonly string[];
  };
}

interface Needs extends DrainNeeds, UnsharedNeeds, Pick<World, 'clock' | 'demand'> {
  readonly actors: Pick<Actors, 'forecaster' | 'replicator' | 'warmer' | 'notices'>;
  readonly config: Pick<Config, 'storage' | 'mirror' | 'memory'>;
  readonly edge: Pick<Edge, 'listeners' | 'responses' | 'core'>;
  readonly identity: Identity;
  readonly metrics: Pick<MetricsRegistry, 'errors' | 'limits' | 'value'>;
  /** Absent while the monitor itself asks. */
  readonly monitor?: CheckSource & {
    peerProblems(): Reported[];
    recentGain(): Promise<Status['gain']>;
    health(own: Pick<Status, 'problems' | 'ready' | 'now'>): Status['clusterHealth'];
  };
  readonly network: Network | undefined;
  readonly operator: Pick<ClusterDocuments, 'charters'>;
  readonly outages?: { list(): NonNullable<Status['outages']> };
  readonly signals: Pick<SignalSources, 'rows'>;
  readonly store: Store;
  readonly traffic: Pick<Status['requests'], 'peerFills' | 'originFills' | 'mirroredHits'> & {
    rate(nowMs: number): number;
  };
  readonly trainer: Pick<NetworkTrainer, 'status'>;
  health(): StatusHealth;
  problems(forecaster: ForecasterStatus): Problem[];
}

export const status = method({
  summary: 'Show the health, load and storage of this PoP',
  rights: 'read',
  params: v.strictObject({}),
  result: statusResult,
  print: printStatus,
  command: {
    section: 'monitoring',
    verbose: 'Also show all limits, the threads and further figures',
    hasProblems,
  },

  async run(_params, daemon: Needs): Promise<Status> {
    const { actors, network, metrics, clock, demand, store, trainer } = daemon;
    const [forecaster, replicator, warmer, notices, errors, gain, threads = []] = await Promise.all([
      forecasterStatus(actors),
      replicatorStatus(actors),
      actors.warmer.ask<WarmerStatus>((reply) => ({ type: 'status', reply }), ASK_MS),
      actors.notices.ask<NoticesStatus>((reply) => ({ type: 'status', reply }), ASK_MS),
      metrics.errors(),
      daemon.monitor?.recentGain(),
      daemon.edge.listeners.threads?.(),
    ]);
    const { ready, startedAt, addresses: opened } = daemon.health();
    const problems = daemon.problems(forecaster);
    return {
      ...identityOf(daemon),
      mode: modeOf(network, forecaster),
      ready,
      drain: drainStateOf(daemon, daemon.identity.self),
      failingSites: failingSitesOf(
        [{ name: daemon.identity.name, problems }, ...(daemon.monitor?.peerProblems() ?? [])],
        Math.floor(clock.now()),
      ),
      checks: await checksOf(daemon, problems),
      lacks: lacksOf(problems),
      problems,
      clusterHealth: daemon.monitor?.health({
        problems: problems.filter(({ code }) => PROBLEMS[code].isUnlisted),
        ready,
        now: Math.floor(clock.now()),
      }),
      startedAt,
      now: Math.floor(clock.now()),
      demandNow: Math.floor(demand.now()),
      addresses: {
        http: opened.http ?? null,
        dns: opened.dns ?? null,
        rpc: [...opened.rpc],
        p2p: [...(network?.addresses() ?? [])],
      },
      epoch: epochOf(daemon, forecaster),
      peers: { connected: network?.peers.connected().length ?? 0, known: network?.known().length ?? 0 },
      homeWaitMs: homeWaitOf(daemon),
      requests: await requestsOf(daemon),
      gain,
      unshared: unsharedOf(daemon, daemon.operator.charters.current().sites),
      outages: daemon.outages?.list() ?? [],
      httpThreads: threads,
      fastPathsOff: [...daemon.store.disks.fastPathsOff],
      ...storageOf(daemon, replicator),
      warming: warmingOf(warmer),
      prefetchUnset: prefetchUnsetOf(daemon.operator.charters.current().sites),
      demand: {
        series: forecaster.resources,
        historyBytes: forecaster.historyBytes,
        historyBudget: daemon.config.memory.history,
      },
      agreement: consensusOf(daemon, forecaster),
      // The planner forecasts in one thread, which has just replied, and never uses the fallback method.
      forecasting: {
        workers: 1,
        running: 1,
        cheap: 0,
        ...forecaster.forecasting,
        network: trainer.status.state,
      },
      signals: signalsOf(daemon),
      purges: { applied: store.purges.size, unacknowledged: notices.unacknowledged },
      audits: auditsOf(store),
      residentBytes: process.memoryUsage.rss(),
      limits: await metrics.limits(),
      errors: [...errors],
    };
  },
});

/** Asks the other PoPs only if there is something to show, because scripts call `status` often. */
function checksOf({ monitor, operator }: Needs, own: readonly Problem[]): Promise<CheckResults> | undefined {
  const all = [...own, ...(monitor?.peerProblems().flatMap(({ problems }) => problems) ?? [])];
  const hasShadowRules = operator.charters.current().sites.some(({ trial }) => trial);
  return hasShadowRules || all.some(({ code }) => code === 'SHARED_WRONGLY') ? monitor?.checks() : undefined;
}

const identityOf = ({ identity }: Needs) => ({
  name: identity.name,
  pop: identity.self,
  region: identity.region,
  cluster: identity.membership?.cluster.name ?? null,
  version: VERSION,
});

function modeOf(
  network: Network | undefined,
  { agreement: state, planned }: ForecasterStatus,
): Status['mode'] {
  if (!network) return 'alone';
  return planned.basis === 'agreed' && state && !state.degraded && !state.diverged ? 'agreed' : 'degraded';
}

function epochOf({ clock, operator }: Needs, { epochs }: ForecasterStatus): Status['epoch'] {
  const { epochMs } = operator.charters.current();
  const current = Math.floor(clock.now() / epochMs);
  const last = epochs.at(-1);
  return { number: last ? last.epoch + 1 : current, startedAt: current * epochMs, lengthMs: epochMs };
}

async function requestsOf({ edge, traffic, clock, metrics }: Needs): Promise<Status['requests']> {
  const originBytes = await metrics.value('origin_bytes_total');
  const peerBytes = await metrics.value('pulled_bytes_total');
  const { requests: total, hits, revalidated, bytes: sent } = edge.responses.total();
  const { peerFills, originFills, mirroredHits } = traffic;
  const perSecond = traffic.rate(clock.monotonic());
  return {
    total,
    hits,
    revalidated,
    peerFills,
    originFills,
    mirroredHits,
    perSecond,
    bytes: sent,
    originBytes,
    peerBytes,
  };
}

function storageOf(
  { config, store }: Needs,
  { active }: ReplicatorStatus,
): Pick<Status, 'storage' | 'mirror'> {
  const { utility } = store;
  const { replicas, diskBytes, memoryBytes } = store.replicas.usage();
  return {
    storage: {
      replicas,
      diskBytes,
      memoryBytes,
      contents: store.blobs.usage().contents,
      diskBudget: config.storage.budget,
      memoryBudget: config.storage.memory,
    },
    mirror: {
      pulledBytes: utility.copies.reduce((sum, { bytes: copied }) => sum + copied, 0),
      unusedBytes: utility.copies.reduce((sum, { evictedBytes }) => sum + evictedBytes, 0),
      speculativeBytes: utility.copies.find(({ kind }) => kind === 'burst')?.bytes ?? 0,
      inFlight: active,
      budget: config.mirror.bandwidth,
    },
  };
}

const signalsOf = ({ signals }: Needs): Status['signals'] =>
  signals.rows().map((row) => ({
    ...row,
    code: row.code ?? null,
    lastAt: row.lastAt === undefined ? null : Math.floor(row.lastAt),
  }));

function consensusOf(
  { identity }: Needs,
  { agreement: state, planned }: ForecasterStatus,
): Status['agreement'] {
  if (!state) return null;
  const { decision, members, voting, degraded, diverged, rules, resources, stateBytes } = state;
  const own = members.find(({ pop }) => pop === identity.self);
  return {
    generation: decision?.generation ?? 0,
    height: decision?.height ?? 0,
    header: decision?.hash ?? null,
    stateHash: decision?.stateHash ?? null,
    planHash: planned.basis === 'agreed' ? planned.hash : null,
    planHeight: planned.height,
    included: decision?.included ?? 0,
    members: members.length,
    member: own !== undefined,
    voting,
    degraded,
    diverged,
    passive: decision?.passive ?? false,
    rules,
    charterVersion: decision?.charter.version ?? 0,
    weight: (own?.weight ?? 0) / 1_000,
    resources,
    stateBytes,
  };
}

function homeWaitOf({ operator, network, edge }: Needs): number | null {
  const sites = operator.charters.current().sites.filter(({ shield }) => shield === 'home');
  const parents = edge.core.context.deps.cluster?.parents;
  return network && parents && sites.length > 0
    ? Math.round(Math.max(...sites.map((site) => parents.detourMs(site))))
    : null;
}
