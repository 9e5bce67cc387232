import type { Overview } from '../api.ts';
import { duration, percent } from './format.ts';
import { html, type Markup } from './markup.ts';
import { type Column, marked, note, section, table } from './parts.ts';
import { valueTicks } from './plot.ts';
import { type Dot, dots, scale, topOf } from './shapes.ts';

/** The error of the forecasts, next to that of repeating the previous period. */
export function forecastSection({ aheadMs, errors: [all, ...regions] }: Overview['forecasts']): Markup {
  if (!all) return section('Forecasts', '', note('They are checked a few epochs after the first requests.'));
  const top = topOf(regions.flatMap(({ error, naiveError }) => [error, naiveError]));
  const ticks = valueTicks(top, 4).map((share) => ({ x: share / top, label: percent(share) }));
  const rows = regions.map(({ region, error, naiveError }) => {
    const points: Dot[] = [{ x: error / top, label: `forecast: ${percent(error)}` }];
    if (naiveError !== null)
      points.push({ x: naiveError / top, label: `repeating: ${percent(naiveError)}`, isOpen: true });
    return { cells: [region, dots(ticks, points), percent(error)] };
  });
  const period = duration(aheadMs);
  const answer = html`Error ${period} ahead: ${marked('held', percent(all.error))}.
    ${all.naiveError !== null && html`Repeating the last ${period}: ${marked('open', percent(all.naiveError))}`}`;
  const columns: Column[] = [['Region'], [scale('Comparison', ticks), 'strip'], ['Error', 'number']];
  return section('Forecasts', answer, table('errors', columns, rows));
}
