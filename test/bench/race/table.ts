import { median, spread } from '../statistics.ts';
import type { Figures } from './figures.ts';
import type { Conditions } from './plan.ts';
import { isStarved, STARVATION_RULE } from './starvation.ts';

/** A finished run, as the results file has it. */
export interface Run {
  /** The settings and the seed. A run with this key is not repeated. */
  readonly key: string;
  readonly title: string;
  readonly pops: readonly string[];
  readonly conditions: Conditions;
  readonly nginx: Figures;
  readonly shield: Figures;
  readonly presage: Figures;
  /** The ratio of the means that `presage simulate` predicts. It knows no uplinks or players, so events have none. */
  readonly predicted: number | null;
}

/** Divides a time of Presage by that of the better nginx. */
export const ratioOf = ({ presage, nginx, shield }: Run, time: 'mean' | 'firstMinute' | 'p99'): number =>
  presage[time] / Math.min(nginx[time], shield[time]);

export function markdown(titles: readonly string[], rows: readonly (readonly string[])[]): string {
  return [titles, titles.map(() => '---'), ...rows].map((row) => `| ${row.join(' | ')} |\n`).join('');
}

/** Returns a function that formats the median of a figure over the runs. */
const mediansOf =
  (runs: readonly Run[]) =>
  (figure: (run: Run) => number, digits = 2): string =>
    median(runs.map(figure)).toFixed(digits);

function worstPop(runs: readonly Run[]): string {
  const ratios = runs[0]!.pops.map((name, pop) => ({
    name,
    ratio: median(runs.map(({ presage, nginx }) => presage.meanByPop[pop]! / nginx.meanByPop[pop]!)),
  }));
  const { name, ratio } = ratios.reduce((worst, other) => (other.ratio > worst.ratio ? other : worst));
  return `${ratio.toFixed(2)} (${name})`;
}

function ratioRow(title: string, runs: readonly Run[]): string[] {
  const of = mediansOf(runs);
  const range = spread(runs.map((run) => ratioOf(run, 'mean'))).map((ratio) => ratio.toFixed(2));
  return [
    title,
    `**${of((run) => ratioOf(run, 'mean'))}**${runs.length > 1 ? ` (${range.join(' to ')})` : ''}`,
    of((run) => ratioOf(run, 'p99')),
    of((run) => ratioOf(run, 'firstMinute')),
    of(({ presage, nginx }) => presage.originBytes / nginx.originBytes),
    worstPop(runs),
    runs[0]?.predicted === null ? '' : of(({ predicted }) => predicted ?? 0),
  ];
}

function absoluteRow(title: string, runs: readonly Run[]): string[] {
  const of = mediansOf(runs);
  const ofEach = (figure: (figures: Figures) => number, digits: number) =>
    (['nginx', 'shield', 'presage'] as const)
      .map((name) => of((run) => figure(run[name]), digits))
      .join(' / ');
  return [
    title,
    `${runs.length}`,
    ofEach(({ mean }) => mean, 0),
    ofEach(({ firstMinute }) => firstMinute, 0),
    ofEach(({ routes }) => 100 * (routes.hit?.share ?? 0), 0),
    ofEach(({ originBytes }) => originBytes / 1e6, 1),
    ofEach(({ originBytes, fileBytes }) => originBytes / fileBytes, 2),
    ofEach(({ late }) => late, 0),
    ofEach(({ cpuSeconds, requests }) => (1000 * cpuSeconds) / requests, 1),
  ];
}

function singleRows(runs: readonly Run[]): string[][] {
  const of = mediansOf(runs);
  return Object.keys(runs[0]!.presage.singles).map((label) => [
    label,
    ...runs[0]!.pops.map((_, pop) => {
      const msOf = ({ singles }: Figures) => singles[label]?.[pop] ?? Number.NaN;
      const ratio = of(({ presage, nginx }) => msOf(presage) / msOf(nginx));
      return `${ratio} (${of(({ presage }) => msOf(presage), 0)} ms)`;
    }),
  ]);
}

function warningsOf(title: string, runs: readonly Run[]): string[] {
  const starved = runs.filter(({ conditions }) => isStarved(conditions)).length;
  const failed = (['nginx', 'shield', 'presage'] as const).flatMap((name) => {
    const errors = runs.reduce((sum, run) => sum + run[name].errors, 0);
    return errors > 0 ? [`**${title}: ${errors} requests failed (${name}).**\n`] : [];
  });
  const warning = `**${title}: ${starved} of ${runs.length} runs starved:** ${STARVATION_RULE}.\n`;
  return starved > 0 ? [...failed, warning] : failed;
}

/** Returns the medians of all runs as Markdown. */
export function tablesOf(all: readonly Run[]): string {
  const courses = [...Map.groupBy(all, ({ title }) => title)];
  const singles = courses.flatMap(([, runs]) => {
    const rows = singleRows(runs);
    return rows.length > 0 ? [markdown(['one request ÷ plain nginx', ...runs[0]!.pops], rows)] : [];
  });
  return [
    markdown(
      [
        `load, at ${all[0]?.pops.length} PoPs`,
        'mean ÷ better nginx',
        'p99',
        'mean of the first minute',
        'origin bytes ÷ plain nginx',
        'worst PoP ÷ its nginx',
        '`simulate`',
      ],
      courses.map(([title, runs]) => ratioRow(title, runs)),
    ),
    markdown(
      [
        'nginx / with a shield / Presage',
        'runs',
        'mean, ms',
        'first minute, ms',
        'hits, %',
        'origin, MB',
        '÷ size of the files',
        'late segments',
        'processor, ms per request',
      ],
      courses.map(([title, runs]) => absoluteRow(title, runs)),
    ),
    ...singles,
    ...courses.flatMap(([title, runs]) => warningsOf(title, runs)),
  ].join('\n');
}

/** Describes one run in a few lines: how often each contender took each route, and how long that took. */
export function progressOf(run: Run): string {
  const { busy, own, lateMs } = run.conditions;
  const lines = (['nginx', 'shield', 'presage'] as const).map((name) => {
    const { mean, routes, originRequests, originConnections, peerBytes } = run[name];
    const ways = Object.entries(routes)
      .sort(([a], [b]) => a.localeCompare(b))
      .map(([route, { share, mean }]) => `${route} ${(100 * share).toFixed(1)} % × ${mean.toFixed(0)} ms`);
    return (
      `  ${name.padEnd(8)}${mean.toFixed(1).padStart(7)} ms: ${ways.join(', ')}; ${originRequests} origin requests, ` +
      `${originConnections} new connections, ${(peerBytes / 1e6).toFixed(1)} MB between caches`
    );
  });
  const machine = `processors ${Math.round(100 * busy)} % busy (harness: ${Math.round(100 * own)} % of one), packets up to ${lateMs + 1} ms late`;
  return [
    `  mean ${ratioOf(run, 'mean').toFixed(2)} of the better nginx, simulated ${run.predicted?.toFixed(2) ?? 'never'}; ${machine}${isStarved(run.conditions) ? ': starved' : ''}`,
    ...lines,
  ].join('\n');
}
