import type { PurgeRow } from '../api.ts';
import { duration, names, SECOND } from './format.ts';
import { html, type Markup } from './markup.ts';
import { type Column, marked, note, type Row, table, time } from './parts.ts';
import { dots, scale } from './shapes.ts';

const KINDS = { url: 'URL', tag: 'surrogate key', prefix: 'prefix', site: 'whole site' };

/** Logarithmic, from 1 ms to about 5 minutes. */
const placeOf = (ms: number): number => Math.min(1, Math.log10(Math.max(1, ms)) / 5.5);
const TICKS = [1, 30, SECOND, 30 * SECOND].map((ms) => ({
  x: placeOf(ms),
  label: duration(ms),
}));
const COLUMNS: readonly Column[] = [
  ['Purged'],
  [scale('Time until each PoP acknowledged', TICKS), 'strip'],
  ['Acknowledged', 'number'],
];

export const purgeTable = (purges: readonly PurgeRow[]): Markup =>
  purges.length > 0 ? table('purges', COLUMNS, purges.map(purgeRow)) : note('None in the last seven days.');

/** Lets a long URL wrap after a slash instead of within a name. */
const breakable = (url: string): Markup[] => url.split(/(?<=\/)/).map((part) => html`${part}<wbr>`);

function purgeRow({ kind, target, soft, by, at, acknowledged, missing, drained }: PurgeRow): Row {
  const timed = acknowledged
    .flatMap(({ name, afterMs }) => (afterMs === null ? [] : [{ name, afterMs }]))
    .sort((a, b) => a.afterMs - b.afterMs);
  const points = timed.map(({ name, afterMs }) => ({
    x: placeOf(afterMs),
    label: `${name} after ${duration(afterMs)}`,
  }));
  const slowest = timed.length === acknowledged.length ? timed.at(-1) : undefined;
  const absent = [...missing, ...drained];
  const count = acknowledged.length;
  const result =
    absent.length > 0
      ? marked(
          missing.length > 0 ? 'lost' : 'planned',
          `${count} of ${count + absent.length}, not ${names(absent)}`,
        )
      : by === 'unknown'
        ? `at least ${count}`
        : [`all ${count}`, slowest && ` in ${duration(slowest.afterMs)}`];
  const subject = html`${target ? breakable(target) : by === 'unknown' ? 'known only to its issuer' : 'hidden from this PoP'}<br><span class="soft">${KINDS[kind]}, ${soft && 'soft, '}${time(at)}</span>`;
  return { cells: [subject, dots(TICKS, points, slowest?.name), result] };
}
