import * as v from 'valibot';
import type { ObservationBuffer } from '../../../../actors/summaries/observer.ts';
import type { Actors } from '../../../../actors/supervision/actors.ts';
import type { PlannerMember } from '../../../../forecasting/planner/messages.ts';
import type { DemandClock } from '../../../../protocol/core/ports/clock.ts';
import { PAST_MS } from '../../../../protocol/demand/past.ts';
import { SERIES_MS } from '../../../../protocol/demand/rings.ts';
import type { Observation } from '../../../../protocol/demand/window.ts';
import type { Config } from '../../../config/config.ts';
import type { LogDemand } from '../../../http/demand.ts';
import { count, instant, integer, list, text } from '../results/fields.ts';
import { method } from './method.ts';

/** Maximum number of requests in one call. */
const BATCH_MAX = 5_000;
/** Time that a current request may take to get here, real ms. It matters where the demand clock is fast. */
const TRANSIT_MS = 2_000;
/** Longest wait until all PoPs have the old requests of a call, real ms. */
const TEACH_MS = 110_000;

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
  readonly actors: Pick<Actors, 'forecaster'>;
  readonly demand: DemandClock;
  readonly config: Pick<Config, 'ingest'>;
  readonly observations: Pick<ObservationBuffer, 'push'>;
  readonly logDemand: Pick<LogDemand, 'of'>;
}

/** `presage ingest` reads access logs and sends them in several calls. */
export const ingest = method({
  summary: 'Import requests that another cache served',
  rights: 'operator',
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
    outdated: count('Accepted requests that are too old to affect a forecast'),
    missedBy: list(v.string(), 'PoPs that have not got all past requests, because they are unreachable'),
    refused: count('Requests not counted'),
    reasons: list(v.object({ code: v.string(), count: v.number() }), 'Reasons why requests were not counted'),
  }),

  async run(
    { host, observations },
    { actors, demand: clock, config, observations: buffer, logDemand }: Needs,
  ) {
    const reasons = new Map<string, number>();
    let accepted = 0;
    const now = clock.now();
    const past: Observation[] = [];
    const take = (demand: Observation) =>
      now - demand.at > Math.max(PAST_MS, TRANSIT_MS * clock.speed)
        ? past.push(demand) > 0
        : buffer.push(demand);
    for (const { referer, ...seen } of observations) {
      const request = { ...seen, ...(referer !== undefined && { referer }) };
      const demand = logDemand.of(request, host ?? config.ingest.host);
      const refusal = typeof demand === 'string' ? demand : take(demand) ? undefined : 'MAILBOX_FULL';
      if (refusal === undefined) accepted += 1;
      else reasons.set(refusal, (reasons.get(refusal) ?? 0) + 1);
    }
    const requests = past.filter(({ at }) => now - at < SERIES_MS);
    const missed = await actors.forecaster.ask<PlannerMember[]>(
      (reply) => ({ type: 'past', requests, reply }),
      TEACH_MS,
    );
    return {
      accepted,
      outdated: past.length - requests.length,
      missedBy: missed.map(({ name }) => name),
      refused: observations.length - accepted,
      reasons: [...reasons].map(([code, times]) => ({ code, count: times })),
    };
  },
});
