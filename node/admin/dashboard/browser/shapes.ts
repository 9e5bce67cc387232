import { html, type Markup, type MarkupContent } from './markup.ts';

/** Values at equal distances; null where they are unknown. */
export type Values = readonly (number | null)[];

export const position = (share: number): string => `${(100 * share).toFixed(2)}%`;

/** Returns the end of a scale with some room above the values. */
export const topOf = (values: Values): number =>
  1.15 * Math.max(0, ...values.map((value) => value ?? 0)) || 1;

/** A drawing that fills its box, with one unit per value and a height of 100. */
export const stretched = (points: number, attributes: Markup, content: MarkupContent): Markup =>
  html`<svg viewBox="0 0 ${Math.max(1, points - 1)} 100" preserveAspectRatio="none" ${attributes}>${content}</svg>`;

/** Returns the indices of each run of known values. */
function runsOf(values: Values): number[][] {
  const runs: number[][] = [];
  for (const [index, value] of values.entries()) {
    if (value === null) continue;
    if ((values[index - 1] ?? null) === null) runs.push([]);
    runs.at(-1)?.push(index);
  }
  return runs;
}

const through = (run: readonly number[], values: Values, top: number): string =>
  run
    .map((index) => `${index} ${(100 - 100 * Math.min(1, (values[index] ?? 0) / top)).toFixed(1)}`)
    .join('L');

/** Returns a path with gaps. The closing `h0` makes a single value visible as a dot. */
export const line = (values: Values, top: number): string =>
  runsOf(values)
    .map((run) => `M${through(run, values, top)}h0`)
    .join('');

export const area = (lower: Values, upper: Values, top: number): string =>
  runsOf(upper)
    .map((run) => `M${through(run, upper, top)}L${through(run.toReversed(), lower, top)}Z`)
    .join('');

/** A small chart without a scale: past values, expected ones, and red since a PoP was lost. */
export function sparkline(past: Values, options: { expected?: Values; isLost?: boolean }): Markup {
  const { expected = [], isLost } = options;
  const all = [...past, ...expected];
  const top = topOf(all);
  const end = all.length - 1;
  const lostFrom = Math.max(
    0,
    Math.min(
      end - 1,
      past.findLastIndex((value) => value !== null),
    ),
  );
  const ahead = all.map((value, index) => (index < past.length - 1 ? null : value));
  return stretched(all.length, html`class="spark" aria-hidden="true"`, [
    html`<path class="base" d="${area([], past, top)}"/><path d="${line(past, top)}"/>`,
    expected.length > 0 && html`<path class="ahead" d="${line(ahead, top)}"/>`,
    isLost && html`<path class="gone" d="M${lostFrom} 0H${end}V100H${lostFrom}Z"/>`,
  ]);
}

export const bar = (share: number): Markup =>
  html`<svg class="bar" aria-hidden="true"><rect width="${position(Math.min(1, share))}" height="6"/></svg>`;

/** A place on a scale from 0 to 1. */
export interface Dot {
  readonly x: number;
  readonly label: string;
  readonly isOpen?: boolean;
}

/** Dots on a scale that all rows of a column share. `lastLabel` names the rightmost one. */
export function dots(ticks: readonly Dot[], points: readonly Dot[], lastLabel = ''): Markup {
  const end = Math.max(0, ...points.map(({ x }) => x));
  const isAtEdge = end > 0.7;
  const circle = ({ x, label, isOpen }: Dot) =>
    html`<circle class="${isOpen && 'open'}" cx="${position(x)}" cy="10" r="3.5"><title>${label}</title></circle>`;
  const description = points.map(({ label }) => label).join(', ') || 'unknown';
  return html`<svg class="dots" height="20" role="img" aria-label="${description}">
    ${ticks.map(({ x }) => html`<line class="grid" x1="${position(x)}" x2="${position(x)}" y2="20"/>`)}
    ${points.map(circle)}
    <text class="${isAtEdge && 'before'}" x="${position(end)}" dx="${isAtEdge ? -8 : 8}" y="14">${lastLabel}</text>
  </svg>`;
}

/** Labels the scale of `dots` in the head of their column. */
export const scale = (name: string, ticks: readonly Dot[]): Markup =>
  html`<svg class="dots" height="14" role="img" aria-label="${name}">
    ${ticks.map(({ x, label }) => html`<text x="${position(x)}" y="11" text-anchor="middle">${label}</text>`)}
  </svg>`;
