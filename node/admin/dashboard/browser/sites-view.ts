import type { Overview, Sites } from '../api.ts';
import { checkSections } from './checks.ts';
import { display } from './display.ts';
import { bitRate, counted, duration, listed, number, size } from './format.ts';
import { gainSection } from './gain.ts';
import { html, type Markup, type MarkupContent } from './markup.ts';
import { type Column, marked, note, properties, type Row, section, siteLink, table, time } from './parts.ts';
import { headline, problemTable } from './problems.ts';
import { query, whenLoaded } from './query.ts';
import { shareOf, siteCharts } from './site-charts.ts';
import { failingSection, topLink } from './top.ts';
import { waitSection } from './waits.ts';

type Site = Sites['sites'][number];

/** Number of rows in the view of sites, and in that of the cluster. */
const LISTED_MAX = 30;
const BUSIEST = 5;

const COLUMNS: readonly Column[] = [
  ['Site'],
  ...['Requests', 'Hits', 'Revalidated', '4xx', '5xx', 'Wait', 'Sent'].map(
    (name): Column => [name, 'number named'],
  ),
  ['Origin', 'named'],
  ['Changed', 'soft named'],
];

/** The failing and the busiest sites, for the view of the cluster. */
export function siteSection(): Markup {
  const found = query('sites', { limit: BUSIEST, spanMs: display.siteSpanMs });
  const link = html`<a href="#/sites">${found.result && found.result.total > BUSIEST ? `All ${number(found.result.total)} sites` : 'Details'}</a>`;
  return section('Sites', link, whenLoaded(found, siteTable));
}

export function sitesView(overview: Overview): MarkupContent {
  const { siteFilter: match, siteSpanMs: spanMs } = display;
  const all = query('sites', { limit: LISTED_MAX, spanMs });
  const found = match === '' ? all : query('sites', { match, limit: LISTED_MAX, spanMs });
  const failures = overview.problems.filter(({ severity }) => severity === 'failing');
  const filter = html`<input id="site-filter" type="search" value="${match}" aria-label="Filter the sites"
    placeholder="Filter by id or host">`;
  return [
    html`<section>${failures.length > 0 ? [headline(overview), problemTable(failures)] : html`<h1>No site fails.</h1>`}</section>`,
    whenLoaded(all, (result) => siteCharts('All sites', result)),
    section('Sites', found.result && extentOf(found.result), whenLoaded(found, siteTable), filter),
  ];
}

function extentOf({ sites, total, failing, unknownHosts }: Sites): string {
  const first = failing > 0 ? `${number(failing)} failing, then the busiest` : 'the busiest';
  const shown = sites.length < total ? `${sites.length} of ${number(total)}: ${first}.` : '';
  return unknownHosts > 0 ? `${shown} Hosts in no site got ${counted(unknownHosts, 'request')}.` : shown;
}

function siteTable({ sites, unreachable, spanMs = 0 }: Sites): MarkupContent {
  if (sites.length === 0) return note('There is no such site.');
  return [
    table('sites', COLUMNS, sites.map(siteRow)),
    note(`Shares and waits are of the last ${duration(spanMs)}.`),
    missing(unreachable),
  ];
}

const missing = (pops: readonly string[]): MarkupContent =>
  pops.length > 0 && note(`Without the figures of ${listed(pops)}.`);

function siteRow(row: Site): Row {
  const { site, hosts, rates, period, failure, change } = row;
  const { requests, hits, revalidated, clientErrors, serverErrors, waitMs } = period;
  const name = [siteLink(site), hosts.length === 0 && ' (removed)'];
  return {
    isLost: failure !== null,
    cells: [
      failure ? marked('failing', [name, ' fails']) : name,
      `${number(rates.requests)}/s`,
      topLink('misses', site, shareOf(Math.max(0, hits - revalidated), period)),
      shareOf(revalidated, period),
      ...[clientErrors, serverErrors].map((part) =>
        part > 0 ? topLink('errors', site, shareOf(part, period)) : shareOf(part, period),
      ),
      requests > 0 ? duration(waitMs / requests) : '–',
      bitRate(8 * rates.bytes),
      originOf(row),
      change ? html`${change.name}, ${time(change.at)}` : '–',
    ],
  };
}

const originOf = ({ originFailsAt: pops }: Site): MarkupContent =>
  pops.length > 0 ? marked('warning', `fails at ${listed(pops)}`) : 'no failure';

export function siteView({ problems }: Overview, id: string): MarkupContent {
  return whenLoaded(query('sites', { site: id, spanMs: display.siteSpanMs }), (result) => {
    const [row] = result.sites;
    if (!row) return false;
    const own = problems.filter(({ site }) => site === id);
    const changes = result.changes
      .toReversed()
      .map(({ at, name }) => html`<li>${time(at)}<div>${name}</div></li>`);
    return [
      html`<section>${answerOf(row)}${own.length > 0 && problemTable(own)}</section>`,
      failingSection(id),
      gainSection(id),
      siteCharts('At all PoPs', result),
      waitSection(result.lastHour),
      checkSections(id),
      html`<div class="columns">
        ${section('State', '', [stateList(row), missing(result.unreachable)])}
        ${section('Changes', '', changes.length > 0 ? html`<ul class="list">${changes}</ul>` : note('None since the start of this PoP.'))}
      </div>`,
    ];
  });
}

function answerOf({ site, rates, failure }: Site): Markup {
  if (!failure) return html`<h1>${site} serves ${number(rates.requests)} requests per second.</h1>`;
  const { what, since, pops } = failure;
  return html`<h1 class="failing">${what.charAt(0).toUpperCase()}${what.slice(1)}.</h1>
    ${note(html`It began ${time(since)}, and affects ${listed(pops)}.`)}`;
}

const stateList = (row: Site): Markup =>
  properties({
    Hosts: row.hosts.join(', ') || 'none; it has left the charter',
    Origin: originOf(row),
    URLs: topLink('requests', row.site, 'The most requested'),
    'Since the PoPs started': `${counted(row.totals.requests, 'request')}, ${size(row.totals.bytes)}`,
  });
