import type { PreloadProgress } from '../api.ts';
import { counted, duration, size } from './format.ts';
import { html, type Markup, type MarkupContent } from './markup.ts';
import { type Column, marked, note, popLink, section, table, time } from './parts.ts';
import { query, whenLoaded } from './query.ts';
import { bar } from './shapes.ts';

/** Number of preloads that are shown. Each is a call to all PoPs. */
const SHOWN_MAX = 5;
const MARKS = {
  confirmed: 'held',
  copying: 'pulling',
  failed: 'failing',
  cancelled: 'unneeded',
  ended: 'unneeded',
};
const COLUMNS: readonly Column[] = [
  ['File'],
  ['At', 'named'],
  ['Arrived', 'number named'],
  ['From', 'named'],
  ['Speed', 'number named'],
  ['Left', 'number named'],
];

/** The newest preloads, as `presage preload show` has them. Nothing if there are none. */
export function preloadSection(): MarkupContent {
  const active = query('release.list', {}).result?.releases.filter(({ state }) => state === 'active') ?? [];
  const items = active.slice(0, SHOWN_MAX).map(({ id }) => whenLoaded(query('release.show', { id }), itemOf));
  const more =
    active.length > SHOWN_MAX && html`The newest of ${active.length}; see <code>presage preload list</code>.`;
  return active.length > 0 && section('Preloads', more, items);
}

function itemOf({
  id,
  sites,
  files,
  bytes,
  until,
  state,
  summary,
  problems,
  loading = [],
}: PreloadProgress): Markup {
  const rows = loading.map((file) => ({
    cells: [
      file.url.slice(file.url.lastIndexOf('/') + 1),
      popLink(file.name),
      [`${size(file.bytes)} of ${size(file.size)}`, bar(file.bytes / file.size)],
      file.source,
      `${size(file.bytesPerSecond)}/s`,
      duration(file.leftMs),
    ],
  }));
  const failures = problems.map(({ url, reason, detail, pops }) =>
    note(`${url} at ${pops.join(', ')}: ${reason}${detail && ` (${detail})`}`),
  );
  return html`<div data-preload="${id}">
    <p>${marked(MARKS[state], `${id} of ${sites.join(', ')}: ${summary}`)}</p>
    ${note(html`${counted(files, 'file')}, ${size(bytes)}. It ends ${time(until)}.`)}
    ${failures}${rows.length > 0 && table('sites urls', COLUMNS, rows)}
  </div>`;
}
