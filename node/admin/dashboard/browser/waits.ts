import type { Sites } from '../api.ts';
import { counted, duration, percent } from './format.ts';
import { html, type Markup, type MarkupContent } from './markup.ts';
import { type Column, note, prose, section, table } from './parts.ts';

type Waited = Sites['lastHour']['waitedMs'];

const ADVICE: Readonly<Record<keyof Waited, string>> = {
  origin: 'The origin is slow or far away. `presage advise` shows what could be stored.',
  connection: 'All connections to the origin were in use. See `http.originConnections`.',
  peer: 'A parent or another PoP was slow to deliver.',
  collapsed: 'They shared the fetch of another request, whose wait has the cause.',
  processor: 'A PoP was short of processor time. It needs more cores, or fewer clients.',
  memory: 'A PoP was short of memory. See `memory.total`.',
  disk: 'The disk of a PoP was slow.',
  uplink: 'The link of a PoP was full.',
  quota: 'A client network was above `http.client`, or a rule has slowed it.',
  client: 'The client was slow to read or to upload.',
  other: 'Time without a name.',
};

const COLUMNS: readonly Column[] = [
  ['Waited for'],
  ['Share', 'number named'],
  ['Per request', 'number named'],
  ['Meaning', 'cause'],
];

/** Share of the whole time below which a wait gets no row. */
const LISTED_SHARE = 0.005;

/** What the requests of a site have waited for in the last hour. */
export function waitSection({ requests, waitedMs }: Sites['lastHour']): Markup {
  const all = Object.entries(waitedMs) as [keyof Waited, number][];
  const totalMs = all.reduce((sum, [, ms]) => sum + ms, 0);
  const rows = all
    .filter(([, ms]) => ms >= LISTED_SHARE * totalMs)
    .sort((a, b) => b[1] - a[1])
    .map(([name, ms]) => ({
      cells: [name, percent(ms / totalMs), duration(ms / Math.max(1, requests)), prose(ADVICE[name])],
    }));
  return section(
    'What clients waited for',
    html`${counted(requests, 'request')} in the last hour, until the last byte.`,
    rows.length > 0 ? table('sites', COLUMNS, rows) : note('No request has waited.'),
  );
}

/** The longest wait of a request, such as "origin 1.2 s". */
export function longestWait(waited: Waited = {}): MarkupContent {
  const [longest] = Object.entries(waited).sort((a, b) => b[1] - a[1]);
  return longest ? `${longest[0]} ${duration(longest[1])}` : '–';
}
