import { sum } from '../../../../protocol/core/math/sum.ts';
import type { EventData } from '../../../../protocol/core/ports/events.ts';
import { type ClientResult, hasFailed } from '../cluster/clients.ts';
import type { DecisionComparison } from '../cluster/decision-log.ts';
import type { OriginFetch } from '../cluster/origin.ts';
import type { Lateness } from '../cluster/player.ts';
import type { ReplicationTotals } from '../cluster/pop.ts';
import type { PurgeDrill } from '../drills/purge.ts';
import type { RestartDrill } from '../drills/restart.ts';
import type { Load } from '../load/load.ts';
import { measuredCost, replayedCost } from './comparison.ts';

export interface RunOptions {
  readonly load: Load;
  readonly seed: number;
  readonly speed: number;
  readonly pops: number;
  /** Storage of each PoP. */
  readonly storageBytes: number;
  /** Length of an epoch, real ms. */
  readonly epochMs: number;
  /** `own`: every PoP plans from its own forecasts, without consensus. */
  readonly planning: 'agreed' | 'own';
}

/** A replica that arrived at the PoP with the address `pop`. `at` is real Unix ms. */
export interface MirrorRecord extends Pick<EventData['mirror'], 'source'> {
  readonly pop: string;
  readonly path: string;
  readonly at: number;
}

/** The raw data of a run. Requests, replicas and fetches are those of the load, without the drills. */
export interface DemoFindings extends RunOptions {
  readonly results: readonly ClientResult[];
  readonly mirrors: readonly MirrorRecord[];
  readonly copies: readonly ReplicationTotals[];
  readonly fetches: readonly OriginFetch[];
  readonly lateness: Lateness;
  /** Bytes that PoPs pulled from each other, for replication and misses. */
  readonly peerBytes: number;
  /** Disk space that the fullest PoP used at the end of the load. */
  readonly storedBytes: number;
  readonly epochs: number;
  readonly decisions: DecisionComparison;
  readonly purges: readonly PurgeDrill[];
  readonly restart: RestartDrill;
  /** One message for each response that differed from the origin's content for its version. */
  readonly wrongResponses: readonly string[];
  /** One message for each daemon that exited unexpectedly. */
  readonly crashes: readonly string[];
  /** Exit codes after SIGTERM, by PoP; `null` if the daemon was killed. */
  readonly exits: Readonly<Record<string, number | null>>;
  readonly realSeconds: number;
}

/** The figures that `presage demo --json` prints. Ratios are 0 … 1. A pair is a resource at a PoP. */
export type DemoReport = ReturnType<typeof report>;

export function report({ load, results, mirrors, copies, fetches, ...run }: DemoFindings) {
  const served = results.filter((result) => !hasFailed(result)).sort((a, b) => a.sentAt - b.sentAt);
  const presage = measuredCost(served, fetches);
  const reactive = replayedCost(served, run.storageBytes, false);
  const cooperative = replayedCost(served, run.storageBytes, true);
  const pairs = Map.groupBy(served, pairOf);
  // A replica counts only if the PoP reported it and the first client there saw a hit.
  const inTime = mirrors.filter((mirror) => {
    const first = pairs.get(pairOf(mirror))?.[0];
    return first?.hit === true && first.doneAt >= mirror.at;
  });
  const { differing, sharedHeights } = run.decisions;
  return {
    load: load.name,
    description: load.description,
    skippedLines: load.skipped,
    ...run,
    requests: results.length,
    failedRequests: results.length - served.length,
    wrongAnswers: run.wrongResponses.length,
    bytesServed: sum(served.map(({ bytes }) => bytes)),
    pairsRequested: pairs.size,
    mirroredBeforeFirstRequest: countPairs(inTime),
    burstCopiesBeforeFirstRequest: countPairs(inTime.filter(({ source }) => source === 'speculative')),
    forecast: firstRequests(load, served),
    hitRatio: (served.length - presage.waited) / Math.max(1, served.length),
    reactiveHitRatio: (served.length - reactive.waited) / Math.max(1, served.length),
    ...presage,
    baselines: { reactive, cooperative },
    ...usage(copies),
    copies: [...Map.groupBy(copies, ({ kind }) => kind)].map(([kind, all]) => ({ kind, ...usage(all) })),
    firstByteMs: {
      all: spread(served),
      hits: spread(served.filter(({ hit }) => hit)),
      misses: spread(served.filter(({ hit }) => !hit)),
    },
    /** Duration of the slowest purge; `null` if an acknowledgment is missing. */
    purgeMs: run.purges.every(({ acknowledged }) => acknowledged)
      ? Math.ceil(Math.max(...run.purges.map(({ ms }) => ms)))
      : null,
    /** `null` if there were no decisions to compare. */
    decisionsIdentical: sharedHeights + differing.length === 0 ? null : differing.length === 0,
  };
}

const pairOf = ({ pop, path }: Pick<MirrorRecord, 'pop' | 'path'>): string => `${pop} ${path}`;
const countPairs = (mirrors: readonly MirrorRecord[]): number => new Set(mirrors.map(pairOf)).size;

/**
 * Counts the first request in the whole cluster for each file of the old log, and the hits among them. No client or
 * page has named such a file before, so only a forecast can cause a hit.
 */
function firstRequests({ past = [] }: Load, served: readonly ClientResult[]) {
  const paths = new Set(past.map(({ path }) => path));
  const first = served.filter(({ path }) => paths.delete(path));
  return { firstRequests: first.length, hits: first.filter(({ hit }) => hit).length };
}

const usage = (copies: readonly ReplicationTotals[]) => ({
  mirroredBytes: sum(copies.map(({ bytes }) => bytes)),
  unusedMirroredBytes: sum(copies.map(({ bytes, usedBytes }) => bytes - usedBytes)),
});

/** Mean and percentiles (nearest rank) of the time to the first byte. */
function spread(results: readonly ClientResult[]) {
  const sorted = results.map(({ firstByteMs }) => firstByteMs).sort((a, b) => a - b);
  const rank = (share: number) => sorted[Math.ceil(share * sorted.length) - 1] ?? 0;
  return { mean: sum(sorted) / Math.max(1, sorted.length), p50: rank(0.5), p95: rank(0.95), p99: rank(0.99) };
}
