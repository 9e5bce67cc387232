import type { Api, Overview, Tail } from '../api.ts';
import { now } from './display.ts';
import { counted, duration, exact, size } from './format.ts';
import { html, type Markup, type MarkupContent } from './markup.ts';
import { type Column, marked, note, popLink, type Row, table } from './parts.ts';
import { query, type RpcQuery, whenLoaded } from './query.ts';
import { gapNotes, recentSection } from './top.ts';
import { longestWait } from './waits.ts';

const LISTED_MAX = 100;
const STATUSES = ['2xx', '3xx', '4xx', '5xx'];
const CACHE_RESULTS = ['hit', 'miss', 'stale', 'revalidated', 'peer', 'pass', 'none'] as const;

const COLUMNS: readonly Column[] = [
  ['Request'],
  ...['Time', 'PoP', 'Network', 'Status', 'Cache'].map((name): Column => [name, 'named']),
  ['Wait', 'number named'],
  ['Mostly for', 'named'],
  ['Sent', 'number named'],
  ['Cause', 'cause'],
];

/** The requests that one set of filters has selected. */
interface Followed {
  /** The address of the view at which it began. */
  readonly subject: string;
  readonly params: Api['tail']['params'];
  /** Newest first. */
  requests: Tail['requests'];
  skipped: number;
  isPaused: boolean;
  call?: RpcQuery<Tail>;
  added?: Tail;
}

let followed: Followed | undefined;

/** Starts anew with the values of the form. */
export function followRequests(
  values: Readonly<Record<string, string>>,
  subject = followed?.subject ?? '',
): Followed {
  const { match, status, pop } = values;
  const cache = CACHE_RESULTS.find((one) => one === values.cache);
  const filters = {
    ...(match && { match }),
    ...(status && { status }),
    ...(pop && { pop }),
    ...(cache && { cache }),
  };
  const params = { id: crypto.randomUUID(), limit: LISTED_MAX, ...filters };
  followed = { subject, params, requests: [], skipped: 0, isPaused: false };
  return followed;
}

export function togglePause(): void {
  if (followed) followed.isPaused = !followed.isPaused;
}

/** `subject` is the text that URLs must contain at first. */
export function tailView({ pops }: Overview, subject: string): Markup {
  const tail = followed?.subject === subject ? followed : followRequests({ match: subject }, subject);
  const call = tail.isPaused && tail.call ? tail.call : advance(tail);
  const { match, status, cache, pop } = tail.params;
  const popNames = pops.map(({ name }) => name);
  return html`<section><h1>Requests as they happen.</h1></section>
    ${match && recentSection(match)}
    <section>
      <form id="tail" class="choices">
        <input name="match" type="search" value="${match}" aria-label="URL contains" placeholder="URL contains">
        ${choice('status', 'status', STATUSES, status)}${choice('cache', 'cache result', CACHE_RESULTS, cache)}
        ${choice('pop', 'PoP', popNames, pop)}
        <button>Filter</button>
        <button type="button" id="pause" aria-pressed="${String(tail.isPaused)}">Pause</button>
      </form>
      ${whenLoaded(call, (result) => [requestTable(tail), gapNotes(result)])}
    </section>`;
}

/** Repeats the call if it is due, and adds each result once. */
function advance(tail: Followed): RpcQuery<Tail> {
  tail.call = query('tail', tail.params);
  const { result } = tail.call;
  if (result && result !== tail.added) {
    tail.added = result;
    tail.requests = [...result.requests.toReversed(), ...tail.requests].slice(0, LISTED_MAX);
    tail.skipped += result.skipped;
  }
  return tail.call;
}

const choice = (name: string, label: string, values: readonly string[], chosen: string | undefined): Markup =>
  html`<select name="${name}" aria-label="Only this ${label}"><option value="">Any ${label}</option>
    ${values.map((value) => html`<option ${value === chosen && 'selected'}>${value}</option>`)}</select>`;

const requestTable = ({ requests, skipped }: Followed): MarkupContent => [
  skipped > 0 && note(`Skipped ${counted(skipped, 'request')}. Narrow the filters to see all.`),
  requests.length > 0
    ? table('sites urls', COLUMNS, requests.map(requestRow))
    : note('Waiting for a request…'),
];

const requestRow = (seen: Tail['requests'][number]): Row => ({
  cells: [
    `${seen.method} ${seen.url}`,
    exact(seen.at, now()),
    popLink(seen.pop),
    seen.network,
    seen.status >= 500 ? marked('failing', seen.status) : seen.status,
    seen.cache,
    duration(seen.waitMs),
    longestWait(seen.waitedMs),
    size(seen.bytes),
    seen.cause,
  ],
});
