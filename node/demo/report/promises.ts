import type { Findings, Report } from './report.ts';

/** One thing that the demo promises, and whether it held. */
export interface HeldPromise {
  readonly name: string;
  readonly held: boolean;
  /** The figures behind the verdict. */
  readonly why: string;
}

/** On the null load, mirrored bytes stay below this share of the bytes served. */
const NULL_MIRRORED_SHARE = 0.05;
/** On a log, at most this share of the mirrored bytes may go unused. */
const LOG_UNUSED_SHARE = 0.6;

type Check = (facts: Report, findings: Findings) => HeldPromise;

const percent = (share: number): string => `${(100 * share).toFixed(1)} %`;
const share = (part: number, whole: number): number => (whole === 0 ? 0 : part / whole);

const ALWAYS: readonly Check[] = [
  ({ requests, failedRequests }) => ({
    name: 'every request got a response',
    held: requests > 0 && failedRequests === 0,
    why: `${requests} requests, ${failedRequests} without a response or with a server error`,
  }),
  ({ requests }, { wrongAnswers }) => ({
    name: 'every response matched the content of the origin',
    held: requests > 0 && wrongAnswers.length === 0,
    why: wrongAnswers.length === 0 ? 'all hashes match' : wrongAnswers.slice(0, 3).join('; '),
  }),
  ({ purges }) => ({
    name: 'every purge was acknowledged by every PoP, and none served the old bytes after it',
    held: purges.length > 0 && purges.every((purge) => purge.acknowledged && purge.fresh === purge.asked),
    why: purges
      .map(
        (purge) =>
          `${purge.kind}: ${purge.acknowledged ? `all in ${purge.ms.toFixed(0)} ms` : `not by ${purge.missing.join(', ')}`}, ${purge.fresh} of ${purge.asked} responses up to date`,
      )
      .join('; '),
  }),
  ({ restart }) => ({
    name: 'the killed PoP caught up on purges, restored its replicas and history, and served no purged content',
    held: restart?.caughtUp === true && restart.staleAnswers === 0 && restart.restored,
    why:
      restart === null
        ? 'not tried'
        : `back after ${restart.readyMs.toFixed(0)} ms, ${restart.caughtUp ? `caught up ${restart.caughtUpMs.toFixed(0)} ms later` : 'not caught up'}, ${restart.staleAnswers} of ${restart.askedAfter} responses outdated, ${restart.seriesBefore} series and ${restart.replicasBefore} replicas before, ${restart.seriesAfter} and ${restart.replicasAfter} after; ${restart.servedMeanwhile} of ${restart.askedMeanwhile} requests served while it was down`,
  }),
  (_facts, { crashes, pops }) => ({
    name: 'no daemon exited unexpectedly',
    held: crashes.length === 0,
    why: crashes.length === 0 ? `${pops.length} daemons ran to the end` : crashes.join('; '),
  }),
  (_facts, { exits, pops }) => ({
    name: 'every daemon exited with 0 on SIGTERM',
    held: Object.keys(exits).length === pops.length && Object.values(exits).every((code) => code === 0),
    why: Object.entries(exits)
      .map(([pop, code]) => `${pop}: ${code ?? 'killed'}`)
      .join(', '),
  }),
];

/** Promises that apply only with agreement. */
const AGREED: readonly Check[] = [
  ({ decisionsIdentical, decisionsNote }) => ({
    name: 'decisions: all PoPs decided the same header, state and plan at every height',
    held: decisionsIdentical === true,
    why: decisionsNote,
  }),
];

const mirroredPairs: Check = ({ mirroredBeforeFirstRequest, pairsRequested }) => ({
  name: 'content was mirrored before it was requested',
  held: mirroredBeforeFirstRequest > 0,
  why: `${mirroredBeforeFirstRequest} of ${pairsRequested} pairs`,
});

const hitRatio: Check = (facts) => ({
  name: 'the hit ratio is above that of reactive caches',
  held: facts.hitRatio > facts.reactiveHitRatio,
  why: `${percent(facts.hitRatio)} against ${percent(facts.reactiveHitRatio)}`,
});

const nullLoad: Check = ({ mirroredBytes, bytesServed }) => ({
  name: 'almost nothing was mirrored for unpredictable requests',
  held: bytesServed > 0 && mirroredBytes < NULL_MIRRORED_SHARE * bytesServed,
  why: `${percent(share(mirroredBytes, bytesServed))} of the bytes served, promised below ${percent(NULL_MIRRORED_SHARE)}`,
});

const threshold: Check = ({ mirroredBeforeFirstRequest, baselines }) => ({
  name: 'more pairs were mirrored in time than by the best rule "mirror everywhere after k requests" at equal bytes',
  held: mirroredBeforeFirstRequest > baselines.threshold.pairs,
  why: `${mirroredBeforeFirstRequest} against ${baselines.threshold.pairs} (k = ${baselines.threshold.k}); with a size limit ${baselines.thresholdSizeLimited.pairs}`,
});

const unused: Check = ({ unusedMirroredBytes, mirroredBytes }) => ({
  name: 'the share of unused mirrored bytes stayed within its limit',
  held: mirroredBytes > 0 && unusedMirroredBytes <= LOG_UNUSED_SHARE * mirroredBytes,
  why: `${percent(share(unusedMirroredBytes, mirroredBytes))} unused, promised at most ${percent(LOG_UNUSED_SHARE)}`,
});

const BY_LOAD: Readonly<Record<string, readonly Check[]>> = {
  zipf: [mirroredPairs, hitRatio],
  null: [nullLoad],
  log: [mirroredPairs, hitRatio, threshold, unused],
};

/** Evaluates the promises that apply to this run. */
export function promises(facts: Report, findings: Findings): readonly HeldPromise[] {
  const agreed = facts.planning === 'agreed' ? AGREED : [];
  return [...(BY_LOAD[facts.load] ?? []), ...agreed, ...ALWAYS].map((check) => check(facts, findings));
}
