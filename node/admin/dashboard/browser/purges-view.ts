import type { PurgeRow } from '../api.ts';
import { names } from './format.ts';
import { html, type Markup, type MarkupContent } from './markup.ts';
import { note, section } from './parts.ts';
import { purgeTable } from './purges.ts';
import { query, whenLoaded } from './query.ts';

export const recentPurges = () => query('purges', { limit: 100 });

export const purgesView = (): MarkupContent =>
  whenLoaded(recentPurges(), ({ purges, unreachable }) => [
    html`<section>${answerOf(purges)}</section>`,
    section('Purges', 'with the time until each PoP acknowledged, and the slowest by name', [
      purgeTable(purges),
      unreachable.length > 0 &&
        note(`Purges issued at ${unreachable.join(', ')} are listed only as far as this PoP knows them.`),
    ]),
  ]);

function answerOf(purges: readonly PurgeRow[]): Markup {
  if (purges.length === 0) return html`<h1>Nothing has been purged lately.</h1>`;
  const open = purges.find(({ missing, drained }) => missing.length + drained.length > 0);
  if (!open && purges.some(({ by }) => by === 'unknown'))
    return html`<h1>Only the PoP that has issued a purge knows who has acknowledged it.</h1>`;
  if (!open) return html`<h1>All PoPs have acknowledged every purge below.</h1>`;
  const absent = [...open.missing, ...open.drained];
  const count = open.acknowledged.length;
  const which = open === purges[0] ? 'the last purge' : `the purge of ${open.target}`;
  return html`<h1>${count} of ${count + absent.length} PoPs ${count === 1 ? 'has' : 'have'} acknowledged ${which}.</h1>
    ${note(`Missing: ${names(absent)}. A PoP applies the purges that it has missed as soon as it is connected.`)}`;
}
