import * as v from 'valibot';
import { count, instant, integer, list, nullable, number, text } from '../results/fields.ts';
import { byteTotals } from '../results/savings.ts';
import { method } from './method.ts';

const HOUR_MS = 3_600_000;

const rates = v.object({
  requests: number('Client requests'),
  hits: number('Requests served from storage'),
  revalidated: number('The part of `hits` that first waited for the origin to confirm them'),
  sentBytes: number('Bodies sent to clients, bytes; 0 from a release that did not report them'),
  waitMs: number('Sum of the times to the first byte, ms'),
  originBytes: number('Data received from origins, bytes'),
  peerBytes: number('Content received from other PoPs, bytes'),
  savedHits: number('First hits on proactive replicas, which would have been misses without replication'),
  savedMs: number('Estimated time that these hits saved, ms'),
  plainOriginBytes: number(
    'Estimated data that a cache without replication and peers would have received from origins, bytes',
  ),
  dnsQueries: number('DNS queries'),
});

const result = v.object({
  start: instant('Start of the first step'),
  stepMs: count('Length of a step, ms'),
  steps: list(nullable(rates), 'Mean rates per second in each step; null if unknown'),
  totals: byteTotals('Sums over all steps'),
});
export type HistoryResult = v.InferOutput<typeof result>;

interface Needs {
  readonly monitor: { history(pop: string | undefined, spanMs: number): Promise<HistoryResult> };
}

export const history = method({
  summary: 'Return the traffic of up to seven days',
  rights: 'read',
  params: v.strictObject({
    pop: v.optional(text('Name of a PoP; by default the sum of all PoPs')),
    spanMs: v.optional(integer(60_000, 168 * HOUR_MS, 'Longest time to look back, ms'), HOUR_MS),
  }),
  result,

  run: ({ pop, spanMs }, { monitor }: Needs) => monitor.history(pop, spanMs),
});
