import * as v from 'valibot';
import { CACHE_RESULTS } from '../../../http/cache/source.ts';
import { bytes, counted, jsonText, printable } from '../../../platform/terminal.ts';
import { choice, count, instant, integer, limit, list, nullable, number, text } from '../results/fields.ts';
import {
  gapLines,
  gaps,
  optionalLabel,
  requestScope,
  SCOPE_OPTIONS,
  shownUrlFields,
} from '../results/requests.ts';
import { notableWaits, waitedMs, waitSpan } from '../results/waited.ts';
import { method } from './method.ts';

const params = v.strictObject({
  id: optionalLabel(
    '`id` of the previous result, to get the requests since then; it ends 10 s after its last use',
  ),
  ...requestScope,
  status: v.optional(
    v.pipe(
      v.string(),
      v.regex(
        /^[1-5](\d\d|\dx|xx)$/,
        ({ received }) => `expected a status such as 404 or 5xx, not ${received}`,
      ),
      v.description('Only this status or class, such as 404 or 5xx'),
    ),
  ),
  cache: v.optional(choice(CACHE_RESULTS, 'Only this cache result')),
  method: optionalLabel('Only this method'),
  minWaitMs: v.optional(integer(0, 86_400_000, 'Only requests whose first byte took at least this long, ms')),
  limit: limit(10_000),
  agent: v.optional(v.pipe(v.boolean(), v.description('Also show the user agent'))),
});

const request = v.object({
  pop: text('Name of the PoP'),
  at: instant('When the response ended, by the clock of that PoP'),
  ...shownUrlFields,
  network: text("First address of the client's /24 or /48"),
  agent: v.optional(nullable(text('User agent, if asked for; empty without one'))),
  method: text('Method'),
  status: count('Status'),
  cache: text('Cache result, as in the access log'),
  cause: nullable(text('Source of an error, or why it was no hit; the wording may change')),
  bytes: number('Body sent to the client, bytes'),
  waitMs: number('Time to the first byte, ms'),
  waitedMs: v.exactOptional(waitedMs('Time to the last byte, by what it waited for')),
});

const result = v.object({
  id: text('Pass it to the next call, with the same filters'),
  requests: list(request, 'Requests since the previous call, oldest first'),
  skipped: count('Matching requests that are left out, because there were too many'),
  started: list(v.string(), 'Names of the PoPs that collect only from now on'),
  ...gaps,
});

export type TailQuery = v.InferOutput<typeof params>;
export type TailResult = v.InferOutput<typeof result>;

interface Needs {
  readonly monitor: { tail(query: TailQuery): Promise<TailResult> };
}

export const tail = method({
  summary: 'Follow the requests of all PoPs as they happen',
  rights: 'read',
  params,
  result,
  command: {
    section: 'monitoring',
    options: {
      ...SCOPE_OPTIONS,
      status: '--status <STATUS>',
      cache: '--cache <RESULT>',
      method: '--method <METHOD>',
      minWaitMs: '--slower <DURATION>',
      agent: '--agent',
    },
    follow: {
      next: ({ id }) => ({ id }),
      lines: ({ requests }, isJson) => requests.map(isJson ? jsonText : lineOf),
      remarks: remarksOf,
    },
  },

  run: (query, { monitor }: Needs) => monitor.tail(query),
});

function lineOf(seen: TailResult['requests'][number]): string {
  const time = new Date(seen.at).toISOString().slice(11);
  const outcome = `${seen.status} ${seen.cache.padEnd(5)} ${waitSpan(seen.waitMs).padStart(6)} ${bytes(seen.bytes).padStart(8)}`;
  const cause = seen.cause === null ? '' : `  (${seen.cause})`;
  const waits = notableWaits(seen.waitedMs).map(({ name, ms }) => `${name} ${waitSpan(ms)}`);
  const waited = waits.length > 0 ? `  [${waits.join(', ')}]` : '';
  const agent = typeof seen.agent === 'string' ? `  ${JSON.stringify(seen.agent)}` : '';
  return printable(
    `${time} ${seen.pop} ${outcome}  ${seen.network || '-'} ${seen.method} ${seen.url}${cause}${waited}${agent}`,
  );
}

function remarksOf(found: TailResult, before: TailResult | undefined): string[] {
  const { started, skipped } = found;
  const known = before ? gapLines(before) : [];
  const start = before
    ? `Following ${started.join(', ')} from now on; earlier requests are missing.`
    : `Following ${counted(started.length, 'PoP')}. Press Ctrl-C to stop.`;
  return [
    ...(started.length > 0 ? [printable(start)] : []),
    ...gapLines(found).filter((line) => !known.includes(line)),
    ...(skipped > 0 ? [`Skipped ${counted(skipped, 'request')}. Narrow the filters to see all.`] : []),
  ];
}
