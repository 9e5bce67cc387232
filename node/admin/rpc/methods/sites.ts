import * as v from 'valibot';
import { SPAN_MAX_MS } from '../../../../protocol/admin/monitoring/site-history.ts';
import { SITE_ROWS_MAX } from '../../../../protocol/admin/monitoring/site-messages.ts';
import {
  bytes,
  counted,
  decimal,
  instant as formatInstant,
  percent,
  printable,
  span,
  table,
} from '../../../platform/terminal.ts';
import { count, instant, integer, limit, list, nullable, number, text } from '../results/fields.ts';
import { gaps } from '../results/requests.ts';
import { notableWaits, waitedMs, waitSpan } from '../results/waited.ts';
import { method } from './method.ts';

const tally = (description: string) =>
  v.pipe(
    v.object({
      requests: number('All requests, also those that a rule has answered or the PoP has refused'),
      hits: number('Requests served from storage'),
      revalidated: number('The part of `hits` that first waited for the origin to confirm them'),
      redirects: number('Responses with 3xx, except 304'),
      clientErrors: number('Responses with 4xx'),
      serverErrors: number('Responses with 5xx'),
      bytes: number('Bodies sent to clients, bytes'),
      waitMs: number('Sum of the times to the first byte, ms'),
    }),
    v.description(description),
  );

const change = v.object({
  name: text('Such as "charter 5", or "reload 2" on a standalone PoP'),
  at: instant('When it took effect on this PoP'),
});

const site = v.object({
  site: text('Id of the site'),
  hosts: list(v.string(), 'Its host names; empty if it has left the charter'),
  totals: tally('Exact sums over all PoPs that replied, since the start of each'),
  rates: tally('The same per second, in the last half minute'),
  period: tally('Sums over `spanMs`'),
  originFailsAt: list(v.string(), 'Names of the PoPs whose last requests to its origins have failed'),
  failure: v.pipe(
    nullable(
      v.object({
        what: text('How it fails, and since which change'),
        since: instant('When it began'),
        pops: list(v.string(), 'Names of the PoPs at which it fails'),
      }),
    ),
    v.description('Null unless the site fails for its clients'),
  ),
  change: v.pipe(nullable(change), v.description('Its last change since the start of this PoP')),
});

const result = v.object({
  sites: list(site, 'Failing sites first, then the busiest'),
  spanMs: count('Length of `period`, ms'),
  total: count('Matching sites'),
  failing: count('Matching sites that fail'),
  unknownHosts: count('Requests for hosts that are in no site; 0 with `site`'),
  unreachable: gaps.unreachable,
  history: v.object({
    start: instant('Start of the first step'),
    stepMs: count('Length of a step, ms'),
    steps: list(nullable(tally('Rates')), 'Rates per second of `site`, or of all requests; null if unknown'),
  }),
  lastHour: v.pipe(
    v.object({
      requests: count('Requests that have ended'),
      waitedMs: waitedMs('Sum of their times to the last byte, by what they waited for'),
    }),
    v.description('The last hour of `site`, or of all requests'),
  ),
  changes: list(change, 'Changes of `site`, or all changes, since the start of this PoP; oldest first'),
});

const params = v.strictObject({
  site: v.optional(v.pipe(v.string(), v.maxLength(64), v.description('Id of one site'))),
  match: v.optional(text('Only sites whose id or host contains this text')),
  limit: limit(SITE_ROWS_MAX),
  spanMs: v.optional(integer(60_000, SPAN_MAX_MS, 'Time to look back, ms'), 900_000),
});

export type SitesQuery = v.InferOutput<typeof params>;
export type SitesResult = v.InferOutput<typeof result>;
export type SiteRow = v.InferOutput<typeof site>;

interface Needs {
  readonly monitor: { sites(query: SitesQuery): Promise<SitesResult> };
}

export const sites = method({
  summary: 'Show what the clients of each site get, at all PoPs',
  rights: 'read',
  params,
  result,
  command: {
    section: 'monitoring',
    options: {
      site: '--site <ID>',
      match: '--match <TEXT>',
      limit: '--limit <N>',
      spanMs: '--last <DURATION>',
    },
  },

  run: (query, { monitor }: Needs) => monitor.sites(query),

  print({ sites: rows, total, unknownHosts, unreachable, lastHour, spanMs }) {
    const waits = notableWaits(lastHour.waitedMs).map(
      ({ name, ms, share }) => `${name} ${waitSpan(ms / Math.max(1, lastHour.requests))} (${percent(share)})`,
    );
    const failures = rows.flatMap(({ failure }) =>
      failure
        ? `problem: ${failure.what} (${formatInstant(failure.since)}, at ${failure.pops.join(', ')})`
        : [],
    );
    const titles = [
      'site',
      '>requests',
      '>sent',
      '>requests/s',
      '>hits',
      '>revalidated',
      '>4xx',
      '>5xx',
      '>wait',
      'origin',
      'changed',
    ];
    return [
      ...(failures.length > 0 ? [...failures.map(printable), ''] : []),
      table(titles, rows.map(cellsOf)),
      `${rows.length} of ${counted(total, 'site')}. Sums begin at the start of each PoP; shares and waits are of the last ${span(spanMs)}.`,
      ...(waits.length > 0 ? [`In the last hour, the mean request waited for: ${waits.join(', ')}.`] : []),
      ...(rows.some(({ rates }) => rates.serverErrors > 0)
        ? ['`presage top --by errors` shows the URLs that fail.']
        : []),
      ...(unknownHosts > 0 ? [`Hosts that are in no site got ${counted(unknownHosts, 'request')}.`] : []),
      ...(unreachable.length > 0 ? [printable(`Not included: ${unreachable.join(', ')}.`)] : []),
    ].join('\n');
  },
});

function cellsOf({ site: id, totals, rates, period, originFailsAt, change: last }: SiteRow) {
  const { requests, hits, revalidated, clientErrors, serverErrors, waitMs } = period;
  const shares = [Math.max(0, hits - revalidated), revalidated, clientErrors, serverErrors].map((part) =>
    requests > 0 ? percent(part / requests) : null,
  );
  return [
    id,
    totals.requests,
    bytes(totals.bytes),
    decimal(rates.requests),
    ...shares,
    requests > 0 ? span(waitMs / requests) : null,
    originFailsAt.length > 0 ? `fails at ${originFailsAt.join(', ')}` : 'no failure',
    last && `${last.name}, ${formatInstant(last.at)}`,
  ];
}
