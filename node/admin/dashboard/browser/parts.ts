import { display, now } from './display.ts';
import { dateAndTime, exact, relative } from './format.ts';
import { html, type Markup, type MarkupContent } from './markup.ts';

export const section = (
  title: string,
  answer: MarkupContent,
  content: MarkupContent,
  control?: MarkupContent,
): Markup =>
  html`<section><header><h2>${title} <span>${answer}</span></h2>${control}</header>${content}</section>`;

export const note = (text: MarkupContent): Markup => html`<p class="soft">${text}</p>`;

export const properties = (values: Readonly<Record<string, MarkupContent>>): Markup =>
  html`<dl>${Object.entries(values).map(([name, value]) => value && html`<dt>${name}</dt><dd>${value}</dd>`)}</dl>`;

/** Shows the parts of a sentence that are in backticks as code, and keeps numbers with their units. */
export const prose = (text: string): MarkupContent =>
  text
    .split('`')
    .map((part, index) =>
      index % 2 === 1 ? html`<code>${part}</code>` : part.replace(/(?<=\d) /g, '\u00a0'),
    );

/** Such as "40 s ago". The exact time appears on hover, in print, and everywhere on request. */
export function time(at: number): Markup {
  const date = new Date(at);
  if (Number.isNaN(date.getTime())) return html`<span>at an invalid time</span>`;
  const text = (display.exactTimes ? exact : relative)(at, now());
  return html`<time datetime="${date.toISOString()}" title="${dateAndTime(at)}">${text}</time>`;
}

export const popLink = (name: string): Markup =>
  html`<a href="#/pop/${encodeURIComponent(name)}">${name}</a>`;

export const siteLink = (id: string, text: MarkupContent = id): Markup =>
  html`<a href="#/site/${encodeURIComponent(id)}">${text}</a>`;

export function resourceLink({ key, key16 }: { readonly key: string; readonly key16: string }): Markup {
  const cut = key.lastIndexOf('/') + 1;
  const directory = html`<span class="soft">${key.slice(0, cut)}</span>`;
  return html`<a href="#/resource/${key16}">${directory}<wbr>${key.slice(cut)}</a>`;
}

const SQUARE = 'M0 0H10V10H0Z';
const TRIANGLE = 'M5 .5L10 9.5H0Z';
const CIRCLE = 'M1 5a4 4 0 1 0 8 0a4 4 0 1 0-8 0';
const SHAPES: Readonly<Record<string, string>> = {
  lost: SQUARE,
  failing: SQUARE,
  warning: TRIANGLE,
  missing: TRIANGLE,
  unneeded: 'M2 5H8',
};

/** Puts a mark before a text, so that color is never the only sign. */
export const marked = (kind: string, text: MarkupContent): Markup => html`<span class="marked ${kind}">
  <svg viewBox="0 0 10 10" aria-hidden="true"><path d="${SHAPES[kind] ?? CIRCLE}"/></svg>${text}</span>`;

/** On phones, the cells of a column with the class `named` repeat its name. */
export type Column = readonly [name: MarkupContent, classes?: string];

export interface Row {
  /** The first cell is the heading of the row. */
  readonly cells: readonly MarkupContent[];
  readonly isLost?: boolean;
}

export function table(kind: string, columns: readonly Column[], rows: readonly Row[]): Markup {
  const row = ({ isLost, cells: [first, ...rest] }: Row) => html`<tr class="${isLost && 'lost'}">
    <th scope="row">${first}</th>${columns.slice(1).map((column, index) => cell(column, rest[index]))}</tr>`;
  return html`<table class="${kind}">
    <thead><tr>${columns.map(([name, classes]) => html`<th scope="col" class="${classes}">${name}</th>`)}</tr></thead>
    <tbody>${rows.map(row)}</tbody>
  </table>`;
}

const cell = ([name, classes]: Column, content: MarkupContent): Markup =>
  html`<td class="${classes}" data-name="${typeof name === 'string' && name}">${content}</td>`;

export const notFound = (pop: string, subject: string): Markup => html`<section>
  <h1>${pop} does not know ${subject}.</h1>
  ${note('Check the spelling, and use the full URL. A PoP knows only resources that were requested or announced.')}
</section>`;

/** A menu of time spans. `spans` has the ms for each label. */
export function spanMenu(id: string, spans: Readonly<Record<string, number>>, chosenMs: number): Markup {
  const options = Object.entries(spans).map(
    ([name, ms]) => html`<option value="${ms}" ${ms === chosenMs && 'selected'}>${name}</option>`,
  );
  return html`<select id="${id}" aria-label="Time shown">${options}</select>`;
}
