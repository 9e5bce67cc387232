import type { Overview } from '../api.ts';
import { duration, percent } from './format.ts';
import { html, type Markup } from './markup.ts';
import { type Column, note, section, table } from './parts.ts';
import { area, line, stretched, topOf } from './shapes.ts';

/** Share of the error of the guess within which a forecast counts as equally good. */
const SIMILAR = 0.1;
/** Requests in a step below which chance alone puts a perfect forecast off by more than a quarter. */
const JUDGED_REQUESTS = 10;

/** The requests of each region against their forecast. */
export function forecastSection({ stepMs, totals }: Overview['forecasts']): Markup {
  if (totals.length === 0)
    return section('Forecasts', '', note('They are checked a few epochs after the first requests.'));
  const rows = totals.map(({ region, actual, expected, error, naiveError }) => {
    const top = topOf([...actual, ...expected]);
    const chart = stretched(actual.length, html`class="spark" aria-hidden="true"`, [
      html`<path class="base" d="${area([], actual, top)}"/><path d="${line(actual, top)}"/>`,
      html`<path class="ahead" d="${line(expected, top)}"/>`,
    ]);
    const judged = hasFewRequests(actual, stepMs)
      ? ['–', 'too few requests to judge']
      : [percent(error), verdictOf(error, naiveError)];
    return { cells: [region, chart, ...judged] };
  });
  const columns: Column[] = [
    ['Region'],
    [`Requests, and forecast ${duration(stepMs)} before`, 'strip'],
    ['Off by', 'number'],
    ['Against a guess'],
  ];
  return section('Forecasts', '', [
    table('errors', columns, rows),
    note('The guess is that requests stay as they were.'),
  ]);
}

/** Looks at the step of the average request, so that idle steps do not hide a crowd. */
function hasFewRequests(perSecond: readonly number[], stepMs: number): boolean {
  const counts = perSecond.map((rate) => (rate * stepMs) / 1000);
  const sumOf = (power: number) => counts.reduce((sum, count) => sum + count ** power, 0);
  return sumOf(2) < JUDGED_REQUESTS * sumOf(1);
}

function verdictOf(error: number, guessError: number | null): string {
  if (guessError === null) return '–';
  if (Math.abs(error - guessError) <= SIMILAR * guessError) return 'as good';
  return error < guessError ? 'better' : 'worse';
}
