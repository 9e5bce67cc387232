import { percent } from '../../../platform/terminal.ts';
import type { DemoReport } from './report.ts';

/** One thing that the demo promises, and whether it held. */
export interface HeldPromise {
  readonly name: string;
  readonly held: boolean;
  /** The figures behind the verdict. */
  readonly why: string;
}

/** On the null load, replicated bytes stay below this share of the bytes served. */
const NULL_MIRRORED_SHARE = 0.1;
/** Maximum unused share of the replicated bytes. It is high, because a short run ends before many replicas are used. */
const UNUSED_SHARE = 0.75;

type Check = (facts: DemoReport) => HeldPromise;

const ALWAYS: readonly Check[] = [
  ({ requests, failedRequests, wrongResponses }) => ({
    name: 'every request got the content of the origin',
    held: requests > 0 && failedRequests === 0 && wrongResponses.length === 0,
    why: [`${failedRequests} failed, ${wrongResponses.length} wrong`, ...wrongResponses.slice(0, 3)].join(
      '; ',
    ),
  }),
  ({ storedBytes, storageBytes }) => ({
    name: 'the content of every PoP fit into its storage',
    held: storedBytes <= storageBytes,
    why: `the fullest used ${percent(storedBytes / storageBytes)}`,
  }),
  ({ purges }) => ({
    name: 'every PoP confirmed every purge, and served no old content after it',
    held: purges.length > 0 && purges.every((purge) => purge.acknowledged && purge.fresh === purge.asked),
    why: purges
      .flatMap(({ kind, fresh, asked, missing }) => [
        `by ${kind}: ${fresh} of ${asked} responses new`,
        ...missing,
      ])
      .join('; '),
  }),
  ({ restart }) => ({
    name: 'the killed PoP caught up, restored its state, and served no purged content',
    held: restart.caughtUp && restart.staleAnswers === 0 && restart.restored,
    why:
      `${restart.staleAnswers} of ${restart.askedAfter} responses outdated; ` +
      `${restart.replicasAfter} of ${restart.replicasBefore} files and ` +
      `${restart.seriesAfter} of ${restart.seriesBefore} demand histories restored`,
  }),
  ({ crashes, exits }) => ({
    name: 'every daemon ran to the end and shut down cleanly',
    held: crashes.length === 0 && Object.values(exits).every((code) => code === 0),
    why: [...crashes, `exit codes ${Object.values(exits).map((code) => code ?? 'killed')}`].join('; '),
  }),
];

const agreed: Check = ({ decisionsIdentical, decisions }) => ({
  name: 'all PoPs made the same decisions',
  held: decisionsIdentical === true,
  why: `${decisions.sharedHeights} compared, ${decisions.differing.length} differences`,
});

const mirrored: Check = ({ mirroredBeforeFirstRequest, pairsRequested }) => ({
  name: 'content was mirrored before it was requested',
  held: mirroredBeforeFirstRequest > 0,
  why: `${mirroredBeforeFirstRequest} of ${pairsRequested} first requests`,
});

const bursts: Check = ({ burstCopiesBeforeFirstRequest }) => ({
  name: 'a viral clip was mirrored ahead of its crowd',
  held: burstCopiesBeforeFirstRequest > 0,
  why: `${burstCopiesBeforeFirstRequest} replicas from burst reports arrived in time`,
});

const foreseen: Check = ({ forecast }) => ({
  name: 'a forecast had most files of the rush hour in place',
  held: forecast.hits > forecast.firstRequests / 2,
  why: `${forecast.hits} of ${forecast.firstRequests} first requests were hits`,
});

const hitRatio: Check = (facts) => ({
  name: 'the hit ratio is above that of reactive caches',
  held: facts.hitRatio > facts.reactiveHitRatio,
  why: `${percent(facts.hitRatio)} against ${percent(facts.reactiveHitRatio)}`,
});

const unused: Check = ({ unusedMirroredBytes, mirroredBytes }) => ({
  name: 'unused mirrored bytes stayed within their limit',
  held: unusedMirroredBytes <= UNUSED_SHARE * mirroredBytes,
  why: `${percent(unusedMirroredBytes / mirroredBytes)}, promised at most ${percent(UNUSED_SHARE)}`,
});

const restraint: Check = ({ mirroredBytes, bytesServed }) => ({
  name: 'little was mirrored for unpredictable requests',
  held: mirroredBytes < NULL_MIRRORED_SHARE * bytesServed,
  why: `${percent(mirroredBytes / bytesServed)} of the bytes served, promised below ${percent(NULL_MIRRORED_SHARE)}`,
});

/** Evaluates the promises that apply to this run. */
export function promises(facts: DemoReport): readonly HeldPromise[] {
  return [
    ...(facts.load === 'null' ? [restraint] : [mirrored, hitRatio, unused]),
    // Bursts are counted by the real second, so a faster crowd is over before it can be reported.
    ...(facts.load === 'zipf' && facts.speed <= 1 ? [bursts] : []),
    // A faster rush hour begins before the old log is imported.
    ...(facts.forecast.firstRequests > 0 && facts.speed <= 1 ? [foreseen] : []),
    ...(facts.planning === 'agreed' ? [agreed] : []),
    ...ALWAYS,
  ].map((check) => check(facts));
}
