import type { HistoryResult, Overview } from '../api.ts';
import { display } from './display.ts';
import { bitRate, DAY, HOUR, MINUTE, percent, size } from './format.ts';
import { html, type Markup } from './markup.ts';
import { note, section, spanMenu } from './parts.ts';
import { axisOf, type PlotMarker, plot, selectedIndex, selectedTime } from './plot.ts';
import { query, whenLoaded } from './query.ts';
import { topOf, type Values } from './shapes.ts';

type Rates = NonNullable<HistoryResult['steps'][number]>;

const SPANS = {
  '15 minutes': 15 * MINUTE,
  '1 hour': HOUR,
  '6 hours': 6 * HOUR,
  '24 hours': DAY,
  '7 days': 7 * DAY,
};
const MARKERS_MAX = 3;

/** Compares the bytes that the clients of the cluster, or of one PoP, got with those that origins sent. */
export function savingSection(overview: Overview, pop?: string): Markup {
  const traffic = query('history', { spanMs: display.spanMs, ...(pop && { pop }) });
  const { sentBytes = 0, originBytes = 0, peerBytes = 0 } = traffic.result?.totals ?? {};
  const fetched = originBytes + peerBytes;
  const sources = peerBytes > 0 ? 'origins and other PoPs' : 'origins';
  return section(
    sentBytes > fetched ? `Saved ${percent(1 - fetched / sentBytes, 1)} of the bytes` : 'Saved no bytes',
    traffic.result && `Clients got ${size(sentBytes)}, and ${sources} sent ${size(fetched)}.`,
    whenLoaded(traffic, (history) => chart(history, pop !== undefined, markersOf(overview))),
    spanMenu('range', SPANS, display.spanMs),
  );
}

const markersOf = ({ pops, begun }: Overview): PlotMarker[] =>
  [
    ...pops
      .filter(({ state }) => state !== 'up')
      .map(({ name, state, since }) => ({ at: since, text: `${name} ${state}`, kind: state })),
    ...begun.map(({ at }) => ({ at, text: 'announced start' })),
  ]
    .sort((a, b) => b.at - a.at)
    .slice(0, MARKERS_MAX);

function chart(
  { start, stepMs, steps }: HistoryResult,
  isOfPop: boolean,
  markers: readonly PlotMarker[],
): Markup {
  const axis = axisOf(start, stepMs, steps);
  if (axis.current < 0)
    return note('No figures for this time. They appear a few seconds after a PoP has started.');
  const bitsOf = (bytes: (rates: Rates) => number) => steps.map((rates) => rates && 8 * bytes(rates));
  const sent = bitsOf(({ sentBytes }) => sentBytes);
  // A parent may only have passed its bytes on from the origin, so they are no saving of its child.
  const fetched = bitsOf(({ originBytes, peerBytes }) => originBytes + (isOfPop ? peerBytes : 0));
  const layers = [
    {
      kind: 'saved',
      values: sent,
      lower: fetched.map((value, i) => value && Math.min(value, sent[i] ?? value)),
    },
    { kind: 'past', values: sent },
    { kind: 'ahead', values: fetched },
  ];
  const shown = (values: Values) => {
    const value = values[selectedIndex(axis)] ?? null;
    return value === null ? '–' : bitRate(value);
  };
  const keys = [
    { kind: 'ahead', value: shown(fetched), text: isOfPop ? 'from origins and PoPs' : 'from origins' },
    { kind: 'past', value: shown(sent), text: 'to clients' },
  ];
  const reading = keys.map(({ value, text }) => `${value} ${text}`).join(', ');
  const top = topOf([...sent, ...fetched]);
  return html`<div class="columns" data-group><figure>
    <figcaption>
      <h3>Traffic <span class="soft">${selectedTime(axis)}</span></h3>
      <div class="reading">
        ${keys.map(({ kind, value, text }) => html`<span class="key ${kind}"><b>${value}</b> ${text}</span> `)}
      </div>
    </figcaption>
    ${plot({ title: 'Traffic', reading, axis, height: 150, top, layers, markers, showsTimes: true })}
  </figure></div>`;
}
