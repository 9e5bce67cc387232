import type { Overview, Spread } from '../api.ts';
import { duration, estimate, number, SECOND, size } from './format.ts';
import { html, type Markup, type MarkupContent } from './markup.ts';
import {
  type Column,
  marked,
  note,
  notFound,
  popLink,
  properties,
  prose,
  type Row,
  section,
  table,
  time,
} from './parts.ts';
import { plot, selectedIndex, selectedTime, type TimeAxis } from './plot.ts';
import { query, whenLoaded } from './query.ts';
import { minutesToShow } from './rising.ts';
import { RpcError } from './rpc.ts';
import { topOf } from './shapes.ts';

/** Error codes for a text that is not a valid URL of any site. */
const UNKNOWN = /^(RPC_PARAMS|HTTP_)/;

/** Renders the page of one resource: its demand per region, its timeline, and its replicas at each PoP. */
export function resourceView(overview: Overview, subject: string): MarkupContent {
  const found = query('spread', { resource: subject });
  if (found.error instanceof RpcError && UNKNOWN.test(found.error.code))
    return notFound(overview.name, subject);
  // `explain` asks no origin, but shows settings, which a token that only reads may not see.
  const reason = overview.readOnly ? undefined : query('explain', { resource: subject }).result?.answer;
  const why = reason !== undefined && html`<p>At ${overview.name}: ${prose(reason)}</p>`;
  return whenLoaded(found, ({ resources: [resource] }) =>
    resource && (resource.story.length > 0 || resource.responses > 0)
      ? details(resource, overview, why)
      : html`<section data-resource="${resource?.key}"><h1>${resource?.answer}</h1>${note(resource?.key)}${why}</section>`,
  );
}

function details(resource: Spread, overview: Overview, why: MarkupContent): Markup {
  const { answer, key, story, stored } = resource;
  const events = story.map(({ at, text }) => html`<li>${time(at)}<span>${prose(text)}</span></li>`);
  const metadata =
    stored &&
    properties({
      'Surrogate keys': stored.tags.join(', ') || 'none',
      Expires: time(stored.freshUntil),
      'From the origin': time(stored.receivedAt),
      Site: stored.site,
    });
  return html`
    <section data-resource="${key}">
      <h1>${answer}</h1>${note([key, resource.size !== null && `, ${size(resource.size)}`])}${why}
    </section>
    <div class="columns wide">
      ${demandSection(resource)}${section('Timeline', '', html`<ol class="list">${events}</ol>`)}
    </div>
    <div class="columns wide">
      ${section('Replicas', 'and their utility at each PoP', utilityTable(resource, overview))}
      ${section('Properties', '', metadata ?? note(`${overview.name} does not store it.`))}
    </div>`;
}

/** One chart per region, all with the same scales. */
function demandSection(resource: Spread): Markup {
  const { at, stepMs } = resource;
  const minutes = minutesToShow(resource);
  const axis = { start: at - (minutes - 1) * stepMs, stepMs, length: 2 * minutes, current: minutes - 1 };
  const regions = resource.regions.map((one) => ({
    ...one,
    past: one.past.slice(-minutes),
    expected: one.expected.slice(0, minutes),
    upper: one.upper.slice(0, minutes),
  }));
  const top = topOf(regions.flatMap(({ past, upper }) => [...past, ...upper]));
  const charts = regions.map((one, index) => regionChart(one, axis, top, index === regions.length - 1));
  const legend = html`<span class="key">requests</span>
    <span class="key ahead">forecast, with its upper range</span> ${selectedTime(axis)}`;
  return section('Demand', legend, html`<div class="regions" data-group>${charts}</div>`);
}

function regionChart(demand: Spread['regions'][number], axis: TimeAxis, top: number, showsTimes: boolean) {
  const { region, copy, past, expected, upper } = demand;
  const fromNow = (values: number[]) => [
    ...past.map((count, i) => (i < axis.current ? null : count)),
    ...values,
  ];
  const layers = [
    { kind: 'saved', values: fromNow(upper), lower: fromNow(expected) },
    { kind: 'expected', values: fromNow(expected) },
    { kind: 'actual', values: past },
  ];
  const { copiedAt, usedAt } = copy;
  const markers =
    copiedAt === null
      ? []
      : [{ at: copiedAt, until: usedAt ?? copiedAt, text: 'replicated', kind: 'copied' }];
  const index = selectedIndex(axis);
  const count = [...past, ...expected][index];
  const unit = index > axis.current ? 'expected/min' : 'requests/min';
  const reading = count === undefined ? 'no forecast' : `${number(count)} ${unit}`;
  return html`<figure>
    <figcaption class="reading"><h3>${region}</h3> ${marked(copy.state, copy.label)} <span>${reading}</span></figcaption>
    ${plot({ title: `Requests in ${region}`, reading, axis, height: 64, top, layers, markers, showsTimes })}
  </figure>`;
}

function utilityTable(resource: Spread, { pops }: Overview): Markup {
  const columns: Column[] = [
    ['PoP'],
    ['Replica'],
    ['Requests expected', 'number'],
    ['× time saved each', 'number times'],
    [`÷ ${resource.size === null ? 'size' : size(resource.size)} = utility per hour`, 'number worth'],
    ['Evicts below', 'number'],
  ];
  const perMiB = (ms: number | null) => (ms === null ? '–' : `${estimate(ms / SECOND)} s/MiB`);
  const rows = resource.pops.map(({ name, copy, worth: utility }): Row => {
    const lost = pops.find((pop) => pop.name === name && pop.state === 'lost');
    if (lost) return { isLost: true, cells: [popLink(name), html`lost ${time(lost.since)}`] };
    const figures = utility
      ? [
          `${estimate(utility.requestsPerHour)}/h`,
          duration(utility.savedMs),
          perMiB(utility.value),
          perMiB(utility.lastEvicted),
        ]
      : [];
    return { cells: [popLink(name), marked(copy.state, copy.label), ...figures] };
  });
  return table('copies', columns, rows);
}
