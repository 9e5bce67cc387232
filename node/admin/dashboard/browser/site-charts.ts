import type { Sites } from '../api.ts';
import { display } from './display.ts';
import { bitRate, DAY, duration, HOUR, MINUTE, number, percent } from './format.ts';
import { html, type Markup } from './markup.ts';
import { note, section, spanMenu } from './parts.ts';
import { axisOf, type PlotMarker, plot, selectedIndex, selectedTime, type TimeAxis } from './plot.ts';
import { topOf } from './shapes.ts';

export type Rates = Sites['sites'][number]['rates'];

interface Curve {
  readonly kind: string;
  readonly name: string;
  value(rates: Rates): number;
  format(value: number, rates: Rates): string;
}

export const shareOf = (part: number, { requests }: Rates): string =>
  requests > 0 ? percent(part / requests, part > 0 && part < requests / 10 ? 1 : 0) : '–';

const CHARTS: Readonly<Record<string, readonly Curve[]>> = {
  'Requests and hits per second': [
    { kind: 'all', name: '', value: ({ requests }) => requests, format: (rate) => `${number(rate)}/s` },
    {
      kind: 'ahead',
      name: 'hits',
      value: ({ hits, revalidated }) => Math.max(0, hits - revalidated),
      format: shareOf,
    },
  ],
  'Errors per second': [
    { kind: 'refused', name: '4xx', value: ({ clientErrors }) => clientErrors, format: shareOf },
    { kind: 'failed', name: '5xx', value: ({ serverErrors }) => serverErrors, format: shareOf },
  ],
  'Time to first byte': [
    { kind: 'all', name: '', value: ({ waitMs, requests }) => waitMs / requests, format: duration },
  ],
  'Clients receive': [{ kind: 'all', name: '', value: ({ bytes }) => 8 * bytes, format: bitRate }],
};

const SPANS = { '15 minutes': 15 * MINUTE, '2 hours': 2 * HOUR, '24 hours': DAY };
/** Only the newest changes get a label. */
const LABELS_MAX = 3;

/** Four charts of one site or of all, with a mark at each change. */
export function siteCharts(title: string, { history, changes }: Sites): Markup {
  const { start, stepMs, steps } = history;
  const axis = axisOf(start, stepMs, steps);
  const markers = changes
    .toReversed()
    .map(({ at, name }, index) => ({ at, text: index < LABELS_MAX ? name : '' }));
  const charts = Object.entries(CHARTS).map(([name, curves]) => chart(name, curves, steps, axis, markers));
  return section(
    title,
    changes.some(({ at }) => at >= start) && 'Dashed lines mark changes.',
    axis.current < 0
      ? note('No figures for this time.')
      : html`<div class="columns pairs" data-group>${charts}</div>`,
    spanMenu('site-range', SPANS, display.siteSpanMs),
  );
}

function chart(
  title: string,
  curves: readonly Curve[],
  steps: Sites['history']['steps'],
  axis: TimeAxis,
  markers: readonly PlotMarker[],
): Markup {
  const index = selectedIndex(axis);
  const layers = curves.map(({ kind, name, value, format }) => {
    const values = steps.map((rates) => (rates && Number.isFinite(value(rates)) ? value(rates) : null));
    const [rates, selected = null] = [steps[index], values[index]];
    return { kind, name, values, shown: rates && selected !== null ? format(selected, rates) : '–' };
  });
  const reading = layers.map(({ shown, name }) => `${shown} ${name}`).join(', ');
  const top = topOf(layers.flatMap(({ values }) => values));
  return html`<figure>
    <figcaption>
      <h3>${title} <span class="soft">${selectedTime(axis)}</span></h3>
      <div class="reading">
        ${layers.map(({ kind, shown, name }) => html`<span class="key ${kind}"><b>${shown}</b> ${name}</span> `)}
      </div>
    </figcaption>
    ${plot({ title, reading, axis, height: 130, top, layers, markers, showsTimes: true })}
  </figure>`;
}
