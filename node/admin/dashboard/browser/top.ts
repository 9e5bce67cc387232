import type { Overview, Top } from '../api.ts';
import { display } from './display.ts';
import { counted, duration, HOUR, listed, MINUTE, number, percent, size } from './format.ts';
import { html, type Markup, type MarkupContent } from './markup.ts';
import { type Column, marked, note, type Row, section, spanMenu, table } from './parts.ts';
import { query, whenLoaded } from './query.ts';

const RANKINGS: Readonly<Record<Top['by'], string>> = {
  requests: 'Requests',
  bytes: 'Bytes',
  misses: 'Misses',
  errors: 'Errors',
  time: 'Time',
};
const SPANS = { '5 minutes': 5 * MINUTE, '15 minutes': 15 * MINUTE, '1 hour': HOUR };
/** Number of rows in the view of URLs, and in other views. */
const LISTED_MAX = 50;
const FAILING_MAX = 5;

const COLUMNS: readonly Column[] = [
  ['URL'],
  ...['Requests', 'Sent', 'Misses', '4xx', '5xx', 'Cut or stale', 'Wait'].map(
    (name): Column => [name, 'number named'],
  ),
  ['At', 'named'],
  ['Cause', 'cause'],
];

const isRanking = (name: string): name is Top['by'] => Object.hasOwn(RANKINGS, name);

export const topLink = (by: Top['by'], site: string, text: MarkupContent): Markup =>
  html`<a href="#/urls/${by}/${encodeURIComponent(site)}">${text}</a>`;

/** Says what a result lacks. */
export const gapNotes = ({ unreachable, withheld }: Pick<Top, 'unreachable' | 'withheld'>): MarkupContent => [
  unreachable.length > 0 && note(`Without the requests of ${listed(unreachable)}.`),
  withheld.length > 0 &&
    note(`For the URLs of ${listed(withheld)}, open the dashboard of a PoP that the site allows.`),
];

const failuresOf = ({ serverErrors, impaired }: Top['totals']): number => serverErrors + impaired;

/** The URLs that fail, of one site or of all. Nothing if there are none. */
export function failingSection(site = ''): MarkupContent {
  const { result } = query('top', { by: 'errors', limit: FAILING_MAX, ...(site && { site }) });
  if (!result || failuresOf(result.totals) === 0) return false;
  const { totals, spanMs, urls } = result;
  const answer = html`${percent(failuresOf(totals) / totals.requests, 1)} of the responses in the last ${duration(spanMs)}
    were 5xx${totals.impaired > 0 && ', cut, or stale'}. ${topLink('errors', site, 'All errors')}`;
  return section(
    'Failing URLs',
    answer,
    urlTable({ ...result, urls: urls.filter((row) => failuresOf(row) > 0) }),
  );
}

/** What was counted for the URLs that contain `match`. A tail has only the requests after its start. */
export function recentSection(match: string): MarkupContent {
  const { result } = query('top', { by: 'errors', match, limit: FAILING_MAX, spanMs: display.topSpanMs });
  const found =
    result?.urls.length === 0
      ? query('top', { by: 'requests', match, limit: FAILING_MAX, spanMs: display.topSpanMs }).result
      : result;
  return (
    !!found?.urls.length &&
    section('Counted so far', `in the last ${duration(found.spanMs)}`, urlTable(found))
  );
}

/** `subject` is a ranking, and optionally a slash and a site. */
export function topView(_overview: Overview, subject: string): Markup {
  const [name = '', site = ''] = subject.split('/');
  const by = isRanking(name) ? name : 'requests';
  const found = query('top', { by, limit: LISTED_MAX, spanMs: display.topSpanMs, ...(site && { site }) });
  const links = Object.keys(RANKINGS)
    .filter(isRanking)
    .map((one) => (one === by ? html`<b>${RANKINGS[one]}</b>` : topLink(one, site, RANKINGS[one])));
  return html`<section>
      <h1>The URLs${site && ` of ${site}`} with the most ${by === 'time' ? 'waiting time' : by}.</h1>
      ${found.result && note(`Among ${counted(found.result.totals.requests, 'request')}. Select a URL to follow it live.`)}
    </section>
    <section>
      <header><p class="choices">${links}</p>${spanMenu('top-range', SPANS, display.topSpanMs)}</header>
      ${whenLoaded(found, urlTable)}
    </section>`;
}

function urlTable(result: Top): MarkupContent {
  const rows = result.urls.map((row) => urlRow(row, result.by));
  return [
    rows.length > 0 ? table('sites urls', COLUMNS, rows) : note('No URL is in this ranking.'),
    gapNotes(result),
  ];
}

function urlRow(row: Top['urls'][number], by: Top['by']): Row {
  const { url, requests, serverErrors, errorCause, missCause } = row;
  const link = html`<a href="#/live/${encodeURIComponent(url.toWellFormed())}">${url}</a>`;
  return {
    cells: [
      failuresOf(row) > 0 ? marked('failing', link) : link,
      number(requests),
      size(row.bytes),
      ...[row.misses, row.clientErrors, serverErrors, row.impaired].map(number),
      duration(row.waitMs / requests),
      listed(row.pops),
      by === 'misses' ? (missCause ?? errorCause) : (errorCause ?? missCause),
    ],
  };
}
