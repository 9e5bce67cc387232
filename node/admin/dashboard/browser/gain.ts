import type { Gain } from '../api.ts';
import { duration, listed, number, percent, size } from './format.ts';
import { html, type Markup, type MarkupContent } from './markup.ts';
import { type Column, note, prose, type Row, section, siteLink, table } from './parts.ts';
import { query, whenLoaded } from './query.ts';

type Figures = Omit<Gain['sites'][number], 'site'>;

const BUSIEST = 5;
const FIGURES = ['Requests', 'Waited', 'Time saved', 'Less waiting', 'From origins', 'Between PoPs'];
const dayFormat = new Intl.DateTimeFormat('en', { month: 'short', day: 'numeric', timeZone: 'UTC' });

/** What replication has gained and cost in the last week, for all sites or one. */
export function gainSection(site?: string): Markup {
  const found = query('gain', { limit: BUSIEST, ...(site && { site }) });
  return section('Gain', 'An estimate for the last 7 days', whenLoaded(found, accountOf));
}

function accountOf({ summary, sites, days, unreachable }: Gain): MarkupContent {
  const used = days.filter(({ requests }) => requests > 0);
  const missing = listed(unreachable);
  // The first clause has the result. Causes and costs follow the tables.
  const [, result = summary, details = ''] = /^(.*?)[.:] (.*)/s.exec(summary) ?? [];
  return [
    html`<p class="lead">${prose(details ? `${result}.` : result)}</p>`,
    sites.length > 1 &&
      tableOf(
        'Site',
        sites.map((one) => rowOf(siteLink(one.site), one)),
      ),
    used.length > 0 &&
      tableOf(
        'Day (UTC)',
        used.map((one) => rowOf(dayFormat.format(one.start), one)),
      ),
    details && note(prose(details.charAt(0).toUpperCase() + details.slice(1))),
    missing && note(`Not included, because unreachable: ${missing}.`),
  ];
}

const tableOf = (title: string, rows: readonly Row[]): Markup =>
  table('sites gain', [[title], ...FIGURES.map((name): Column => [name, 'number named'])], rows);

const signed = (bytes: number): string => `${bytes > 0 ? '+' : bytes < 0 ? '−' : ''}${size(Math.abs(bytes))}`;

const rowOf = (name: MarkupContent, { replicated, replaced, ...one }: Figures): Row => ({
  cells: [
    name,
    number(one.requests),
    duration(one.waitMs),
    duration(one.savedMs),
    percent(one.savedShare, 1),
    signed(replicated.originBytes - replaced.originBytes),
    signed(replicated.peerBytes - replaced.peerBytes),
  ],
});
