import {
  bestSizeLimited,
  bestThreshold,
  type ReactiveOutcome,
  type RuleOutcome,
  reactive,
} from '../../policies/hindsight.ts';
import type { ClientResult } from '../cluster/clients.ts';
import type { DecisionComparison } from '../cluster/decision-log.ts';
import { type MirrorAccount, type MirrorLog, pairOf } from '../cluster/mirror-log.ts';
import type { Lateness } from '../cluster/player.ts';
import type { Load } from '../load/load.ts';
import type { PurgeTrial } from '../trials/purge.ts';
import type { RestartTrial } from '../trials/restart.ts';

/** The raw data of a run. */
export interface Findings {
  /** `own`: every PoP planned from its own forecasts. */
  readonly planning: 'agreed' | 'own';
  readonly decisions: DecisionComparison;
  readonly load: Load;
  readonly seed: number;
  readonly speed: number;
  readonly epochMs: number;
  /** Addresses of the PoPs. */
  readonly pops: readonly string[];
  readonly results: readonly ClientResult[];
  /** End of the load, by `Clients.elapsedMs`. */
  readonly loadEndMs: number;
  readonly lateness: Lateness;
  readonly mirrors: MirrorLog;
  /** One message for each response that differed from the origin's content for its version. */
  readonly wrongAnswers: readonly string[];
  readonly originBytes: number;
  readonly originRequests: number;
  /** Share of the epochs, 0 … 1, whose plan followed from a decision. */
  readonly epochsAgreed: number;
  /** Bytes that PoPs pulled from each other, for mirroring and misses; `null` if a PoP did not respond. */
  readonly peerBytes: number | null;
  readonly epochs: number;
  readonly purges: readonly PurgeTrial[];
  readonly restart: RestartTrial | undefined;
  /** One message for each daemon that exited unexpectedly. */
  readonly crashes: readonly string[];
  /** Exit codes after SIGTERM, by PoP; `null` if the daemon was killed. */
  readonly exits: Readonly<Record<string, number | null>>;
  readonly realSeconds: number;
}

/** Distribution of durations, real ms. */
export interface Spread {
  readonly mean: number;
  readonly p50: number;
  readonly p95: number;
  readonly p99: number;
}

/** The figures that `presage demo --json` prints. Ratios are 0 … 1. Byte counts include only bodies. */
export interface Report {
  readonly load: string;
  readonly description: string;
  readonly skippedLines: Readonly<Record<string, number>>;
  readonly seed: number;
  readonly speed: number;
  readonly pops: number;
  readonly epochMs: number;
  readonly demandHours: number;
  readonly realSeconds: number;
  readonly requests: number;
  readonly failedRequests: number;
  readonly pairsRequested: number;
  readonly mirroredBeforeFirstRequest: number;
  /** Pairs whose first request was a hit because the PoP, as the key's home, had fetched it for another PoP. */
  readonly homeBeforeFirstRequest: number;
  readonly hitRatio: number;
  readonly reactiveHitRatio: number;
  readonly bytesServed: number;
  readonly originBytes: number;
  readonly originRequests: number;
  readonly peerBytes: number | null;
  readonly mirroredBytes: number;
  readonly unusedMirroredBytes: number;
  /** `mirroredBeforeFirstRequest` per million bytes mirrored; 0 if nothing was mirrored. */
  readonly pairsPerMirroredMB: number;
  readonly mirrored: Readonly<Record<'plan' | 'speculative' | 'all', MirrorAccount>>;
  readonly baselines: {
    readonly reactive: ReactiveOutcome;
    readonly threshold: RuleOutcome;
    readonly thresholdSizeLimited: RuleOutcome;
  };
  /** Real ms to the first byte. */
  readonly firstByteMs: { readonly all: Spread; readonly hits: Spread; readonly misses: Spread };
  readonly purgeMs: number | null;
  readonly purges: readonly PurgeTrial[];
  readonly restart: RestartTrial | null;
  readonly epochs: number;
  /** `own`: every PoP planned from its own forecasts. */
  readonly planning: 'agreed' | 'own';
  /** Share of the epochs, 0 … 1, whose plan followed from a decision. */
  readonly epochsAgreed: number;
  /** Whether all PoPs decided the same; `null` without agreement, or if no two PoPs reported the same height. */
  readonly decisionsIdentical: boolean | null;
  readonly decisionsNote: string;
  readonly decisions: DecisionComparison | null;
  readonly wrongAnswers: number;
  readonly distortion: { readonly lateMeanMs: number; readonly lateMostMs: number; readonly note: string };
}

/** Computes the figures of a run. */
export function report(findings: Findings): Report {
  const { load, results } = findings;
  const answered = [...results].filter((result) => result.status !== 0).sort((a, b) => a.sentMs - b.sentMs);
  const served = answered.map(({ path, pop }) => ({
    key: path,
    pop,
    size: load.files.get(path)?.size ?? 0,
  }));
  const mirrored = findings.mirrors.account(results, findings.loadEndMs);
  const baseline = reactive(served);
  const hits = answered.filter(({ cacheStatus }) => cacheStatus.hit);
  const misses = answered.filter(({ cacheStatus }) => !cacheStatus.hit);
  const budget = mirrored.all.bytes;
  return {
    load: load.name,
    description: load.description,
    skippedLines: load.skipped,
    seed: findings.seed,
    speed: findings.speed,
    pops: findings.pops.length,
    epochMs: findings.epochMs,
    demandHours: round((load.end - load.start) / 3_600_000, 2),
    realSeconds: round(findings.realSeconds, 1),
    requests: results.length,
    failedRequests: results.filter(({ status }) => status === 0 || status >= 500).length,
    pairsRequested: baseline.pairs,
    mirroredBeforeFirstRequest: mirrored.all.beforeFirstRequest,
    homeBeforeFirstRequest: firstHits(answered) - mirrored.all.beforeFirstRequest,
    hitRatio: answered.length === 0 ? 0 : round(hits.length / answered.length, 4),
    reactiveHitRatio: round(baseline.hitRatio, 4),
    bytesServed: answered.reduce((sum, { bytes }) => sum + bytes, 0),
    originBytes: findings.originBytes,
    originRequests: findings.originRequests,
    peerBytes: findings.peerBytes,
    mirroredBytes: mirrored.all.bytes,
    unusedMirroredBytes: mirrored.all.unusedBytes,
    pairsPerMirroredMB:
      mirrored.all.bytes === 0 ? 0 : round((1e6 * mirrored.all.beforeFirstRequest) / mirrored.all.bytes, 2),
    mirrored,
    baselines: {
      reactive: { ...baseline, hitRatio: round(baseline.hitRatio, 4) },
      threshold: bestThreshold(served, findings.pops, budget),
      thresholdSizeLimited: bestSizeLimited(served, findings.pops, budget),
    },
    firstByteMs: { all: spread(answered), hits: spread(hits), misses: spread(misses) },
    purgeMs: slowestPurge(findings.purges),
    purges: findings.purges,
    restart: findings.restart ?? null,
    epochs: findings.epochs,
    planning: findings.planning,
    epochsAgreed: round(findings.epochsAgreed, 3),
    decisionsIdentical: areIdentical(findings),
    decisionsNote: decisionNote(findings),
    decisions: findings.planning === 'own' ? null : findings.decisions,
    wrongAnswers: findings.wrongAnswers.length,
    distortion: {
      lateMeanMs: round(findings.lateness.meanMs, 1),
      lateMostMs: round(findings.lateness.mostMs, 1),
      note: distortionNote(findings.speed, findings.epochMs),
    },
  };
}

function areIdentical({ planning, decisions }: Findings): boolean | null {
  if (decisions.differing.length > 0) return false;
  return planning === 'own' || decisions.sharedHeights === 0 ? null : true;
}

function decisionNote({ planning, decisions }: Findings): string {
  const { heights, sharedHeights, sharedPlans, differing } = decisions;
  if (planning === 'own') return 'Each PoP planned from its own forecasts (--own-forecasts).';
  if (differing.length > 0) {
    const places = differing.map(({ height, part }) => `${part} of height ${height}`);
    return `The PoPs differ: ${places.slice(0, 5).join(', ')}.`;
  }
  return (
    `${heights} heights. Header and state are identical in all ${sharedHeights} that at least two PoPs reported, ` +
    `and so is the plan in the ${sharedPlans} for which at least two PoPs made one.`
  );
}

/** Counts the pairs whose first request was a hit. `answered` must be sorted by `sentMs`. */
function firstHits(answered: readonly ClientResult[]): number {
  const pairs = new Set<string>();
  let hits = 0;
  for (const { pop, path, cacheStatus } of answered) {
    const pair = pairOf(pop, path);
    if (!pairs.has(pair) && cacheStatus.hit) hits += 1;
    pairs.add(pair);
  }
  return hits;
}

/** Returns the duration of the slowest purge, ms; `null` if there was none or an acknowledgment is missing. */
function slowestPurge(purges: readonly PurgeTrial[]): number | null {
  if (purges.length === 0 || purges.some(({ acknowledged }) => !acknowledged)) return null;
  return round(Math.max(...purges.map(({ ms }) => ms)), 1);
}

function distortionNote(speed: number, epochMs: number): string {
  const epoch = Math.round((speed * epochMs) / 1000);
  const latency = Math.round(speed * 0.1);
  return (
    `Demand runs ${speed} times as fast as transfers, gossip and the origin: an epoch spans ${epoch} s of demand, ` +
    `a fetch of 100 ms takes ${latency} s of demand. Presage therefore has ${speed} times less time to act than in ` +
    'production, and requests that would arrive after a fetch arrive during it. The baselines act instantly. ' +
    'Clients and PoPs share one machine; only the origin has simulated latency.'
  );
}

/** Mean and percentiles (nearest rank) of the time to the first byte. */
function spread(results: readonly ClientResult[]): Spread {
  const sorted = results.map(({ firstByteMs }) => firstByteMs).sort((a, b) => a - b);
  const rank = (p: number) => round(sorted[Math.max(0, Math.ceil(p * sorted.length) - 1)] ?? 0, 2);
  const mean = sorted.length === 0 ? 0 : sorted.reduce((sum, ms) => sum + ms, 0) / sorted.length;
  return { mean: round(mean, 2), p50: rank(0.5), p95: rank(0.95), p99: rank(0.99) };
}

function round(value: number, digits: number): number {
  const scale = 10 ** digits;
  return Math.round(value * scale) / scale;
}
