import { table } from '../../../node/platform/terminal.ts';
import { STARVATION_RULE } from '../race/starvation.ts';
import { mean, rounded, spread, sum } from '../statistics.ts';
import { CLASSES, causeOf, waitsOf } from './causes.ts';
import { type Contender, RIVALS } from './contenders/cdn.ts';
import { COLUMNS, type Figures, figuresOf, type Run } from './figures.ts';
import { during, type Phase, startOf } from './program.ts';

/** The runs of each contender, in the order of the seeds. */
export type Results = ReadonlyMap<Contender, readonly Run[]>;

/** One contender in one phase, or in all phases after the warm-up. */
interface Part {
  readonly phase: Phase | 'all';
  readonly phases: readonly Phase[];
  readonly contender: Contender;
  readonly runs: readonly Run[];
}
type Row = (string | number)[];

const FIELDS = Object.keys(COLUMNS) as (keyof Figures)[];
const cellOf = (value: number): string | number =>
  Number.isNaN(value) ? '' : rounded(value, value < 20 ? 1 : 0);

export function partsOf(results: Results, played: readonly Phase[]): Part[] {
  return [...played, 'all' as const].flatMap((phase) => {
    const phases = phase === 'all' ? played.slice(1) : [phase];
    return [...results].map(([contender, runs]) => ({ phase, phases, contender, runs }));
  });
}

export function meansOf({ runs, phases }: Part): Figures {
  const all = runs.map((run) => figuresOf(run, phases));
  return Object.fromEntries(FIELDS.map((field) => [field, mean(all.map((one) => one[field]))])) as Figures;
}

function figureRows(part: Part): Row[] {
  const means = meansOf(part);
  return [FIELDS.map((field) => cellOf(means[field]))];
}

function ratioRows({ contender, runs, phases }: Part, results: Results): Row[] {
  const rival = RIVALS[contender];
  const theirs = rival && results.get(rival)?.map((run) => figuresOf(run, phases));
  if (!theirs) return [];
  const ours = runs.map((run) => figuresOf(run, phases));
  const bySeed = ours.map(({ meanMs, starved }, at) => {
    const other = theirs[at]!;
    return `${(meanMs / other.meanMs).toFixed(2)}${starved || other.starved ? ' (starved)' : ''}`;
  });
  const ratio = sum(ours.map(({ meanMs }) => meanMs)) / sum(theirs.map(({ meanMs }) => meanMs));
  return [[rival, ratio.toFixed(2), bySeed.join(', ')]];
}

function classRows({ runs, phases }: Part): Row[] {
  const waits = runs.flatMap(waitsOf).filter(during(phases));
  const cells = CLASSES.map((name) => {
    const times = waits.filter((wait) => wait.class === name).map(({ ms, dnsMs }) => ms - dnsMs);
    return `${rounded(sum(times) / waits.length)} (${rounded((100 * times.length) / waits.length)} %)`;
  });
  return [[rounded(mean(waits.map(({ dnsMs }) => dnsMs))), ...cells]];
}

function failureRows({ runs, phase }: Part): Row[] {
  if (phase === 'all') return [];
  const failed = runs
    .flatMap(({ samples }) => samples)
    .filter(during([phase]))
    .filter(({ outcome }) => outcome !== 'right');
  return [...Map.groupBy(failed, causeOf)].map(([cause, some]) => [
    some.length,
    new Set(some.map(({ client }) => client)).size,
    spread(some.map(({ at }) => rounded((at - startOf(phase)) / 1000))).join(' to '),
    cause,
  ]);
}

export function tablesOf(results: Results, played: readonly Phase[]): string {
  const section = (
    caption: string,
    titles: string[],
    rowsOf: (part: Part, results: Results) => Row[],
  ): string => {
    const rows = partsOf(results, played).flatMap((part) =>
      rowsOf(part, results).map((row) => [part.phase, part.contender, ...row]),
    );
    return rows.length > 0 ? `\n${caption}\n${table(['phase', 'contender', ...titles], rows)}\n` : '';
  };
  return [
    section(
      `Means of all seeds. A phase has starved if ${STARVATION_RULE}.`,
      Object.values(COLUMNS),
      figureRows,
    ),
    section(
      'The mean wait ÷ that of the rival. `all` leaves out the warm-up.',
      ['rival', 'ratio', 'by seed'],
      ratioRows,
    ),
    section(
      'What each class adds to the mean wait, ms, with its share of the requests.',
      ['DNS', ...CLASSES],
      classRows,
    ),
    section(
      'Failed and wrong requests of all seeds.',
      ['requests', 'visitors', 'seconds into the phase', 'cause'],
      failureRows,
    ),
  ].join('');
}
