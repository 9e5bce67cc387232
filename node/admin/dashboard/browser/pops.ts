import type { Overview, PopRow } from '../api.ts';
import { counted, duration, number, percent, sum } from './format.ts';
import { html, type Markup } from './markup.ts';
import { type Column, marked, note, popLink, type Row, section, table, time } from './parts.ts';
import { bar, sparkline } from './shapes.ts';

/** In a larger cluster, only PoPs with problems and the busiest ones get a row of their own. */
const LISTED_MAX = 30;
const BUSIEST = 10;

const COLUMNS: readonly Column[] = [
  ['PoP'],
  ['Region', 'soft'],
  ['Recent requests'],
  ['Now', 'number'],
  ...['Wait', 'Hits', 'Load', 'Disk'].map((name): Column => [name, 'number named']),
];

const rateOf = ({ report }: PopRow): number => report?.requestsPerSecond ?? 0;

export function popSection({ pops, problems }: Pick<Overview, 'pops' | 'problems'>): Markup {
  const troubled = new Set(problems.flatMap((problem) => problem.pops));
  const normal = pops.filter(({ name }) => !troubled.has(name));
  const summed =
    pops.length > LISTED_MAX ? normal.toSorted((a, b) => rateOf(b) - rateOf(a)).slice(BUSIEST) : [];
  const rows = [
    ...pops.filter((pop) => !summed.includes(pop)).map((pop) => popRow(pop, troubled.has(pop.name))),
    ...[...Map.groupBy(summed, ({ region }) => region)].map(([region, list]) => regionRow(region, list)),
  ];
  const answer = `${normal.length} of ${pops.length} ${normal.length === 1 ? 'serves' : 'serve'} normally.`;
  return section('PoPs', answer, [
    table('pops', COLUMNS, rows),
    note('Waits and hits are of the last 15 min.'),
  ]);
}

function popRow({ name, region, state, since, recent, report }: PopRow, hasProblem: boolean): Row {
  const isLost = state === 'lost';
  const start = [
    hasProblem && state === 'up' ? marked('warning', popLink(name)) : popLink(name),
    state === 'drained' ? `${region}, drained` : region,
    sparkline(recent, { isLost }),
  ];
  if (isLost) return { isLost, cells: [...start, html`<b>lost ${time(since)}</b>`] };
  if (!report) return { cells: [...start, 'no report'] };
  const { requestsPerSecond, waitMs, hitRatio, revalidatedRatio, load, diskBytes, diskBudget } = report;
  return {
    cells: [
      ...start,
      `${number(requestsPerSecond)}/s`,
      waitMs === null ? '–' : duration(waitMs),
      hitRatio === null ? '–' : percent(hitRatio - (revalidatedRatio ?? 0), 1),
      ...[load, diskBytes / Math.max(1, diskBudget)].map((share) => [percent(share), bar(share)]),
    ],
  };
}

function regionRow(region: string, pops: readonly PopRow[]): Row {
  const recent = pops[0]?.recent.map((_, index) => sum(pops.map((pop) => pop.recent[index] ?? 0))) ?? [];
  const rate = `${number(sum(pops.map(rateOf)))}/s`;
  return { cells: [counted(pops.length, 'other'), region, sparkline(recent, {}), rate] };
}
