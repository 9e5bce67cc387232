import type { Changes } from '../api.ts';
import { html, type Markup, type MarkupContent } from './markup.ts';
import { type Column, note, section, table, time } from './parts.ts';
import { query, whenLoaded } from './query.ts';

type Change = Changes['changes'][number];

const COLUMNS: readonly Column[] = [['Setting'], ['Before', 'named'], ['After', 'named']];

export const changesView = (): MarkupContent =>
  whenLoaded(query('changes', {}), ({ changes }) => [
    html`<section>${answerOf(changes)}</section>`,
    changes.map(changeSection),
  ]);

function answerOf([active, earlier]: readonly Change[]): Markup {
  if (!active) return html`<h1>This PoP runs without a charter or a configuration file.</h1>`;
  return html`<h1>Version ${active.version} is in effect.</h1>
    ${earlier && note(html`To undo it, run <code>presage rollback ${earlier.version}</code> where you run <code>presage apply</code>.`)}`;
}

function changeSection({ version, previous, at, signer, differences, omitted }: Change): Markup {
  const value = (text: string | null) =>
    text === null ? html`<span class="soft">not set</span>` : html`<code>${text}</code>`;
  const rows = differences.map(({ where, key, from, to }) => ({
    cells: [[where, key].filter(Boolean).join(': '), value(from), value(to)],
  }));
  const nothing =
    previous === null
      ? 'The first version on record at this PoP.'
      : `The same sites as in version ${previous}.`;
  return section(`Version ${version}`, html`by ${signer}, ${time(at)}`, [
    rows.length > 0 ? table('changes', COLUMNS, rows) : note(nothing),
    omitted > 0 && note(`And ${omitted} more.`),
  ]);
}
