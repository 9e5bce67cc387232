import type { Spread } from '../api.ts';
import { counted, names, number, size, sum } from './format.ts';
import { html, type Markup } from './markup.ts';
import { type Column, marked, note, type Row, resourceLink, section, table } from './parts.ts';
import { sparkline } from './shapes.ts';

const MINUTES_MIN = 5;

/** Returns how many minutes to show before and after now. A whole hour would squeeze a new resource into a spike. */
export function minutesToShow({ regions }: Spread): number {
  const ages = regions.map(({ past }) => past.toReversed().findLastIndex((count) => count > 0) + 2);
  const waits = regions.map(({ expected }) => expected.findIndex((count) => count > 0) + MINUTES_MIN);
  return Math.min(regions[0]?.past.length ?? MINUTES_MIN, Math.max(MINUTES_MIN, ...ages, ...waits));
}

export function risingSection(resources: readonly Spread[]): Markup {
  const [first] = resources;
  if (!first) return section('Rising', '', note('Nothing is requested more than usual.'));
  const minutes = Math.max(...resources.map(minutesToShow));
  const columns: Column[] = [
    ['Resource'],
    ['Size', 'number'],
    [`Requests, last and next ${minutes} min`],
    ['Now', 'number'],
    ...first.regions.map(({ region }): Column => [region, 'named place']),
  ];
  const lacking = first.pops.filter((_, index) =>
    resources.some(({ pops }) => pops[index]?.copy.state === 'missing'),
  );
  const answer =
    lacking.length > 0 ? `Replicas are missing at ${names(lacking)}.` : 'No PoP reports a missing replica.';
  const rows = resources.map((resource) => risingRow(resource, minutes));
  return section('Rising', answer, table('rising', columns, rows));
}

function risingRow(resource: Spread, minutes: number): Row {
  const { regions, siblings } = resource;
  const total = (series: readonly (readonly number[])[]) =>
    Array.from({ length: minutes }, (_, index) => {
      const known = series.flatMap((values) => values[index] ?? []);
      return known.length > 0 ? sum(known) : null;
    });
  const past = total(regions.map((one) => one.past.slice(-minutes)));
  const more = siblings > 0 && html` <span class="soft">and ${counted(siblings, 'more segment')}</span>`;
  return {
    cells: [
      [resourceLink(resource), more],
      resource.size === null ? '–' : size(resource.size),
      sparkline(past, { expected: total(regions.map((one) => one.expected)) }),
      `${number(past.at(-1) ?? 0)}/min`,
      ...regions.map(({ copy }) => marked(copy.state, copy.label)),
    ],
  };
}
