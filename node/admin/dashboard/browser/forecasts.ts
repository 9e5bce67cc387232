import type { Overview } from '../api.ts';
import { duration, percent } from './format.ts';
import { html, type Markup } from './markup.ts';
import { type Column, note, section, table } from './parts.ts';
import { area, line, stretched, topOf } from './shapes.ts';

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
    return { cells: [region, chart, percent(error), percent(naiveError ?? 0)] };
  });
  const columns: Column[] = [
    ['Region'],
    [`Requests, and forecast ${duration(stepMs)} before`, 'strip'],
    ['Error', 'number'],
    ['Naive', 'number'],
  ];
  return section('Forecasts', '', table('errors', columns, rows));
}
