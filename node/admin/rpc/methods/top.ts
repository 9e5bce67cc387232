import * as v from 'valibot';
import {
  RANKINGS,
  SENDERS,
  TOP_ROWS_MAX,
  TOP_SPAN_MAX_MS,
} from '../../../../protocol/admin/monitoring/request-messages.ts';
import { bytes, counted, percent, span, type TableCell, table } from '../../../platform/terminal.ts';
import { choice, count, integer, list, nullable, number, text } from '../results/fields.ts';
import { gapLines, gaps, requestScope, SCOPE_OPTIONS, shownUrlFields } from '../results/requests.ts';
import { method } from './method.ts';

/** More PoPs than these are counted instead of named. */
const NAMED_MAX = 3;

const sums = {
  requests: number('Requests'),
  bytes: number('Bodies sent to clients, bytes'),
  misses: number('Requests that waited for the origin or a peer, also for a revalidation'),
  clientErrors: number('Responses with 4xx'),
  serverErrors: number('Responses with 5xx'),
  impaired: v.optional(
    number('Successes whose body broke off, or that were served stale because the origin failed'),
    0,
  ),
  waitMs: number('Sum of the times to the first byte, ms'),
};

const SUBJECTS = ['urls', ...SENDERS] as const;
const TITLES = { urls: 'URL', clients: 'client', networks: 'network', agents: 'user agent' };

const figures = {
  ...sums,
  errorCause: nullable(text('Status and source of a recent error; the wording may change')),
  missCause: nullable(text('Why a recent request without an error was no hit; the wording may change')),
  pops: list(v.string(), 'Names of the PoPs at which it ranks, and whose figures are summed'),
};

const params = v.strictObject({
  by: v.optional(
    choice(
      RANKINGS,
      'Order; `errors` puts 5xx and impaired responses before 4xx, and `time` is the sum of all waits',
    ),
    'requests',
  ),
  ...requestScope,
  spanMs: v.optional(
    integer(60_000, TOP_SPAN_MAX_MS, 'Time to look back, from a minute to an hour, ms'),
    300_000,
  ),
  limit: v.optional(integer(1, TOP_ROWS_MAX, 'Maximum number of rows'), 20),
  of: v.optional(choice(SUBJECTS, 'What to rank; `match` applies to its names'), 'urls'),
});

const result = v.object({
  of: choice(SUBJECTS, 'What is ranked'),
  by: choice(RANKINGS, 'Order of `urls` or `senders`'),
  spanMs: count('Time covered, ms; up to a minute more is included'),
  urls: list(
    v.object({ ...shownUrlFields, ...figures }),
    'Highest first. Under load, the figures are estimates',
  ),
  senders: v.optional(
    list(
      v.object({
        site: shownUrlFields.site,
        name: text('Address or network as `from` spells it, or user agent; empty if there is none'),
        ...figures,
      }),
      'The same for clients, networks or user agents',
    ),
  ),
  totals: v.pipe(v.object(sums), v.description('Sums over all URLs of the selected sites and PoPs')),
  ...gaps,
});

export type TopQuery = v.InferOutput<typeof params>;
export type TopResult = v.InferOutput<typeof result>;

interface Needs {
  readonly monitor: { top(query: TopQuery): Promise<TopResult> };
}

export const top = method({
  summary: 'Show the URLs or clients that fail, miss or cost most',
  rights: 'read',
  params,
  result,
  command: {
    section: 'monitoring',
    options: {
      of: '--of <WHAT>',
      by: '--by <ORDER>',
      ...SCOPE_OPTIONS,
      spanMs: '--last <DURATION>',
      limit: '--limit <N>',
    },
  },

  run: (query, { monitor }: Needs) => monitor.top(query),

  print(found) {
    const { of, by, urls, senders = [], totals } = found;
    const titles = [
      '>requests',
      '>sent',
      '>misses',
      '>4xx',
      '>5xx',
      '>impaired',
      '>wait',
      'at',
      ...(of === 'urls' ? [TITLES.urls, 'cause'] : ['site', TITLES[of]]),
    ];
    const rows = [
      ...urls.map((row) => [...cellsOf(row), row.url, causeOf(row, by)]),
      ...senders.map((row) => [...cellsOf(row), row.site, row.name || null]),
    ];
    return [
      totalLine(found),
      ...(rows.length > 0
        ? ['', table(titles, rows)]
        : totals.requests > 0
          ? [`No ${TITLES[of]} is in this ranking.`]
          : []),
      ...(by !== 'errors' && totals.serverErrors + totals.impaired > 0
        ? ['`--by errors` shows the URLs that fail.']
        : []),
      ...gapLines(found),
    ].join('\n');
  },
});

function totalLine({ spanMs, totals: { requests, misses, clientErrors, serverErrors } }: TopResult): string {
  const start = `${counted(requests, 'request')} in the last ${span(spanMs)}`;
  const [missed, refused, failed] = [misses, clientErrors, serverErrors].map((part) =>
    percent(part / requests),
  );
  return requests > 0 ? `${start}: ${missed} misses, ${refused} 4xx, ${failed} 5xx.` : `${start}.`;
}

type Figures = Omit<TopResult['urls'][number], 'url'>;

const cellsOf = (row: Figures): TableCell[] => [
  row.requests,
  bytes(row.bytes),
  row.misses,
  row.clientErrors,
  row.serverErrors,
  row.impaired,
  span(row.waitMs / Math.max(1, row.requests)),
  row.pops.length > NAMED_MAX ? counted(row.pops.length, 'PoP') : row.pops.join(','),
];

const causeOf = ({ missCause, errorCause }: Figures, by: TopResult['by']): string | null =>
  by === 'misses' ? (missCause ?? errorCause) : (errorCause ?? missCause);
