import type { Overview } from '../api.ts';
import { duration, percent } from './format.ts';
import { html, type Markup } from './markup.ts';
import { type Column, note, section, table } from './parts.ts';
import { area, line, stretched, topOf } from './shapes.ts';

/** Share of the error of the guess within which a forecast counts as equally good. */
const SIMILAR = 0.1;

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
    return { cells: [region, chart, percent(error), verdictOf(error, naiveError)] };
  });
  const columns: Column[] = [
    ['Region'],
    [`Requests, and forecast ${duration(stepMs)} before`, 'strip'],
    ['Off by', 'number'],
    ['Against a guess'],
  ];
  return section('Forecasts', '', [
    table('errors', columns, rows),
    note('The guess is that requests stay as they were. With few requests, both are far off.'),
  ]);
}

function verdictOf(error: number, guessError: number | null): string {
  if (guessError === null) return '–';
  if (Math.abs(error - guessError) <= SIMILAR * guessError) return 'as good';
  return error < guessError ? 'better' : 'worse';
}
