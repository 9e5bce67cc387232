import { bytes, decimal, fields, percent, span, table } from '../../../platform/terminal.ts';
import type { DemoCost } from './comparison.ts';
import type { HeldPromise } from './promises.ts';
import type { DemoReport } from './report.ts';

const count = (value: number): string => value.toLocaleString('en-US');

/** Formats a comparison, such as `40 % fewer`. */
const change = (ours: number, theirs: number, lower: string): string =>
  `${Math.round((100 * Math.abs(ours - theirs)) / Math.max(1, theirs))} % ${ours <= theirs ? lower : 'more'}`;

/** Formats the result of a run in about a dozen lines, and one more for each broken promise. */
export function summary(facts: DemoReport, promises: readonly HeldPromise[]): string {
  const { restart, purgeMs, forecast } = facts;
  const { reactive, cooperative } = facts.baselines;
  const row = (name: string, cost: DemoCost) => [
    name,
    count(cost.waited),
    count(cost.waitedForOrigin),
    bytes(cost.originBytes),
  ];
  const against = (cost: keyof DemoCost, lower: string, what: string) =>
    `${change(facts[cost], reactive[cost], lower)} ${what} than with reactive caches, ` +
    `${change(facts[cost], cooperative[cost], lower)} than if they ask each other`;
  const broken = promises.filter(({ held }) => !held);
  const unused = percent(facts.unusedMirroredBytes / facts.mirroredBytes);
  const foreseen = `${forecast.hits} of the rush hour's ${forecast.firstRequests} first requests were hits; ordinary caches miss them all`;
  const recovery = restart.caughtUp
    ? `caught up ${span(restart.readyMs + restart.caughtUpMs)} after its restart`
    : 'did not catch up';
  return [
    table(
      [
        `The same ${count(facts.requests)} requests, ${bytes(facts.storageBytes)} per PoP`,
        '>had to wait',
        '>for the origin',
        '>origin sent',
      ],
      [
        row('Presage (measured)', facts),
        row('reactive caches (replayed)', reactive),
        row('caches that ask each other (replayed)', cooperative),
      ],
    ),
    '',
    fields([
      ['Clients', against('waited', 'fewer', 'misses')],
      ['Origin', against('originBytes', 'less', 'traffic')],
      [
        'Distance',
        'none here. Across continents, the savings are smaller: see the race in docs/measurements.md',
      ],
      ...(forecast.firstRequests > 0 ? [['Forecast', foreseen] as const] : []),
      [
        'Replicas',
        `${count(facts.mirroredBeforeFirstRequest)} arrived before the first request; ${unused} of the replicated bytes went unused`,
      ],
      [
        'Purge',
        purgeMs === null
          ? 'not confirmed by all PoPs'
          : `confirmed by all ${facts.pops} PoPs in ${purgeMs} ms`,
      ],
      ['Crash', `${restart.pop} was killed, missed a purge, and ${recovery}`],
      ['Promises', `${promises.length - broken.length} of ${promises.length} kept (--verbose lists them)`],
    ]),
    ...broken.map(verdict),
  ].join('\n');
}

const verdict = ({ name, held, why }: HeldPromise): string => `${held ? 'kept' : 'BROKEN'}: ${name} (${why})`;

/** Formats the additional figures of `--verbose`. */
export function details(facts: DemoReport, promises: readonly HeldPromise[]): string {
  const { baselines, lateness, restart } = facts;
  return [
    fields([
      ['Load', `${facts.description}; seed ${facts.seed}, speed ${facts.speed}`],
      ...Object.entries(facts.skippedLines).map(
        ([reason, lines]) => ['Skipped lines', `${lines} ${reason}`] as const,
      ),
      [
        'Duration',
        `${span(1000 * facts.realSeconds)}, with ${facts.epochs} epochs of ${span(facts.epochMs)} under load`,
      ],
      ['Sent late', `${span(lateness.meanMs)} on average, ${span(lateness.mostMs)} at most`],
      ['Traffic', `${bytes(facts.bytesServed)} to clients, ${bytes(facts.peerBytes)} between PoPs`],
      [
        'Origin requests',
        `${facts.originRequests}; reactive caches ${baselines.reactive.originRequests}, with peers ${baselines.cooperative.originRequests}`,
      ],
      ['During the crash', `${restart.servedMeanwhile} of ${restart.askedMeanwhile} requests served`],
      ['Network', 'only the origin is delayed; clients and PoPs share this machine'],
    ]),
    table(
      ['first byte, ms', '>mean', '>p50', '>p95', '>p99'],
      Object.entries(facts.firstByteMs).map(([name, { mean, p50, p95, p99 }]) => [
        name,
        decimal(mean),
        p50,
        p95,
        p99,
      ]),
    ),
    table(
      ['replicas for', '>bytes', '>unused'],
      facts.copies.map((one) => [one.kind, bytes(one.mirroredBytes), bytes(one.unusedMirroredBytes)]),
    ),
    promises.map(verdict).join('\n'),
  ].join('\n\n');
}
