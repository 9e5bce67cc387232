import { display, now } from './display.ts';
import { clock, compact, DAY, exact, MINUTE, weekday } from './format.ts';
import { html, type Markup } from './markup.ts';
import { area, line, position, stretched, type Values } from './shapes.ts';

/** Height of a marker's label, px. */
const LABEL_HEIGHT = 14;

/** The times of the values in a group of charts. */
export interface TimeAxis {
  readonly start: number;
  readonly stepMs: number;
  readonly length: number;
  /** Index that captions show while no moment is selected. */
  readonly current: number;
}

/** A line, or with `lower` an area. */
export interface Layer {
  readonly kind: string;
  readonly values: Values;
  readonly lower?: Values;
}

export interface PlotMarker {
  readonly at: number;
  /** End of a bar along the time axis. */
  readonly until?: number;
  /** Markers without a text must come last. */
  readonly text: string;
  readonly kind?: string;
}

interface Plot {
  readonly title: string;
  /** The selected values in words, for screen readers. */
  readonly reading: string;
  readonly axis: TimeAxis;
  readonly height: number;
  readonly top: number;
  readonly layers: readonly Layer[];
  readonly markers: readonly PlotMarker[];
  readonly showsTimes: boolean;
}

/** Returns the axis of a history whose unknown steps are null. */
export function axisOf(start: number, stepMs: number, steps: readonly unknown[]): TimeAxis {
  return { start, stepMs, length: steps.length, current: steps.findLastIndex((step) => step !== null) };
}

/** Returns the index of the values that captions show. */
export function selectedIndex({ start, stepMs, length, current }: TimeAxis): number {
  if (display.cursor === undefined) return current;
  return Math.max(0, Math.min(length - 1, Math.round((display.cursor - start) / stepMs)));
}

/** Names the moment that captions show. */
export function selectedTime(axis: TimeAxis): string {
  const at = axis.start + selectedIndex(axis) * axis.stepMs;
  return display.cursor === undefined && now() - at < 3 * axis.stepMs ? 'now' : `at ${exact(at, now())}`;
}

/** A chart over time. Paths stretch with the page. Texts do not, because their positions are percentages. */
export function plot(chart: Plot): Markup {
  const { title, reading, axis, height, layers, showsTimes } = chart;
  const { start, stepMs, length } = axis;
  const markers = chart.markers.filter(({ at }) => at >= start);
  const labels = markers.filter(({ text }) => text !== '').length;
  // `top` leaves room for one label. Further ones would hide peaks.
  const top = (chart.top * height) / (height - LABEL_HEIGHT * Math.max(0, labels - 1));
  const end = start + (length - 1) * stepMs;
  const share = (at: number) => Math.min(1, (at - start) / (end - start));
  const y = (value: number) => (height * (1 - value / top)).toFixed(1);
  const ticks = valueTicks(top, Math.max(2, height / 40));
  const outerHeight = height + (showsTimes ? 20 : 2);
  const index = selectedIndex(axis);
  const cursor = position(index / (length - 1));
  const path = ({ kind, values, lower }: Layer) =>
    html`<path class="${kind}" d="${lower ? area(lower, values, top) : line(values, top)}"/>`;
  const timeLabel = ([at, label]: [number, string]) =>
    html`<text x="${position(share(at))}" y="${height + 16}" text-anchor="middle">${label}</text>`;
  return html`<div class="chart">
    <svg height="${outerHeight}" aria-hidden="true">
      ${ticks.map((value) => html`<text class="before" x="100%" dx="-8" y="${y(value)}" dy="4">${compact(value)}</text>`)}
    </svg>
    <svg class="plot" height="${outerHeight}" data-start="${start}" data-step="${stepMs}" tabindex="0" role="slider"
      aria-label="${title}, by time" aria-valuemax="${length - 1}" aria-valuenow="${index}"
      aria-valuetext="${selectedTime(axis)}: ${reading}">
      ${ticks.map((value) => html`<line class="grid" x2="100%" y1="${y(value)}" y2="${y(value)}"/>`)}
      ${stretched(length, html`width="100%" height="${height}"`, layers.map(path))}
      ${showsTimes && timeTicks(start, end).map(timeLabel)}
      ${markers.map((one, row) => marker(one, one.text === '' ? 0 : row, share, height))}
      ${display.cursor !== undefined && html`<line class="cursor" x1="${cursor}" x2="${cursor}" y2="${height}"/>`}
    </svg>
  </div>`;
}

function marker(
  { at, until = at, text, kind }: PlotMarker,
  row: number,
  share: (at: number) => number,
  height: number,
) {
  const x = position(share(at));
  const isBefore = share(at) > 0.3;
  return html`<line class="event ${kind}" x1="${x}" x2="${x}" y1="${LABEL_HEIGHT * row}" y2="${height}"/>
    <line class="lead" x1="${x}" x2="${position(share(until))}" y1="${height}" y2="${height}"/>
    <text class="${isBefore && 'before'}" x="${x}" dx="${isBefore ? -6 : 6}" y="${10 + LABEL_HEIGHT * row}">${text}</text>`;
}

/** Returns round values from 0 to `top`, in at most `count` steps. */
export function valueTicks(top: number, count: number): number[] {
  const power = 10 ** Math.floor(Math.log10(top / count));
  const step = power * ([1, 2, 5].find((factor) => factor * power >= top / count) ?? 10);
  return Array.from({ length: Math.floor(top / step) + 1 }, (_, index) => index * step);
}

function timeTicks(from: number, to: number): [number, string][] {
  const steps = [1, 2, 5, 15, 30, 60, 120, 360].map((minutes) => minutes * MINUTE);
  const step = steps.find((ms) => (to - from) / ms <= 6) ?? DAY;
  const zone = new Date(to).getTimezoneOffset() * MINUTE;
  const ticks: [number, string][] = [];
  for (let at = Math.ceil((from - zone) / step) * step + zone; at <= to; at += step)
    ticks.push([at, step === DAY ? weekday(at) : clock(at)]);
  return ticks;
}
