import * as v from 'valibot';
import type { ObservationBuffer } from '../../../../actors/demand/observer.ts';
import type { Config } from '../../../config/config.ts';
import type { LogDemand } from '../../../http/demand.ts';
import { count, instant, integer, list, text } from '../results/fields.ts';
import { method } from './method.ts';

/** Maximum number of requests in one call. */
const BATCH_MAX = 5_000;

const observation = v.strictObject({
  at: instant('When the client sent the request, demand time'),
  client: v.pipe(v.string(), v.maxLength(255), v.description('Address or name of the client')),
  method: v.pipe(v.string(), v.maxLength(32), v.description('Request method')),
  url: text('Path and query'),
  host: v.pipe(v.string(), v.maxLength(255), v.description('Host name, or empty')),
  status: integer(0, 999, 'Status code; 0 if unknown'),
  bytes: count('Size of the response body, bytes'),
  referer: v.optional(text('`Referer` header')),
});

interface Needs {
  readonly config: Pick<Config, 'ingest'>;
  readonly observations: Pick<ObservationBuffer, 'push'>;
  readonly logDemand: Pick<LogDemand, 'of'>;
}

/** `presage ingest` reads access logs and sends them in several calls. */
export const ingest = method({
  summary: 'Import requests that another cache served',
  params: v.strictObject({
    host: v.optional(text('Host name of requests without one')),
    observations: v.pipe(
      v.array(observation),
      v.maxLength(BATCH_MAX),
      v.description('Requests, oldest first'),
    ),
  }),
  result: v.object({
    accepted: count('Requests counted as demand'),
    refused: count('Requests not counted'),
    reasons: list(v.object({ code: v.string(), count: v.number() }), 'Reasons why requests were not counted'),
  }),

  run({ host, observations }, { config, observations: buffer, logDemand }: Needs) {
    const reasons = new Map<string, number>();
    let accepted = 0;
    for (const { referer, ...seen } of observations) {
      const request = { ...seen, ...(referer !== undefined && { referer }) };
      const demand = logDemand.of(request, host ?? config.ingest.host);
      const refusal = typeof demand === 'string' ? demand : buffer.push(demand) ? undefined : 'MAILBOX_FULL';
      if (refusal === undefined) accepted += 1;
      else reasons.set(refusal, (reasons.get(refusal) ?? 0) + 1);
    }
    return {
      accepted,
      refused: observations.length - accepted,
      reasons: [...reasons].map(([code, times]) => ({ code, count: times })),
    };
  },
});
