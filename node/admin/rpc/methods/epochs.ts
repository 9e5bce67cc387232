import * as v from 'valibot';
import type { ForecasterStatus } from '../../../../actors/forecasts/forecaster.ts';
import type { Actors } from '../../../../actors/supervision/actors.ts';
import { bytes, instant as formatInstant, span, table } from '../../../platform/terminal.ts';
import { choice, count, instant, limit, list, nullable, number, text } from '../results/fields.ts';
import { forecasterStatus } from './actor-queries.ts';
import { method } from './method.ts';

const epoch = v.object({
  number: count('Number of the epoch'),
  startedAt: instant('Start, demand time'),
  endedAt: instant('End, demand time'),
  state: choice(
    ['agreed', 'own', 'undecided'],
    'agreed: planned from a decision of the cluster; own: planned from forecasts of this PoP; undecided: the decision is open',
  ),
  summaries: count('PoPs that reported their requests'),
  requests: count('Requests that they reported'),
  resources: count('Tracked resources'),
  forecasts: count('Forecast series'),
  placements: count('Resources whose requests are expected at this PoP'),
  pulls: count('Responses replicated to this PoP'),
  pulledBytes: count('Size of these replicas, bytes'),
  speculativeBytes: count('Part that was replicated because another PoP reported a burst, bytes'),
  height: nullable(count('Height of the decision')),
  decision: nullable(text('Hash of the decided state')),
  header: nullable(text('Hash of the header of the decision, which covers all decisions so far')),
  planHash: nullable(text('Hash of the plan')),
  included: nullable(count('Proposals included in the decision')),
  tookMs: number('Time from the end of the window to the plan, real ms'),
});

export const epochs = method({
  summary: 'List recent epochs: requests, forecasts and transfers',
  rights: 'read',
  params: v.strictObject({ limit: limit(20) }),
  result: v.object({ epochs: list(epoch, 'Epochs, newest first') }),
  command: { section: 'demand', options: { limit: '--limit <N>' } },

  async run({ limit: rows }, { actors }: { readonly actors: Pick<Actors, 'forecaster'> }) {
    const status = await forecasterStatus(actors);
    return { epochs: status.epochs.slice(-rows).reverse().map(rowOf) };
  },

  print({ epochs: rows }) {
    if (rows.length === 0) return 'no epoch has ended yet';
    const titles = ['>epoch', '>height', 'state hash', 'end', 'state', '>PoPs', '>requests', '>resources'];
    return table(
      [...titles, '>forecasts', '>placed', '>pulls', '>bytes', '>took'],
      rows.map((one) => [
        one.number,
        one.height,
        one.decision?.slice(0, 12),
        formatInstant(one.endedAt),
        one.state,
        one.summaries,
        one.requests,
        one.resources,
        one.forecasts,
        one.placements,
        one.pulls,
        bytes(one.pulledBytes),
        span(one.tookMs),
      ]),
    );
  },
});

function rowOf(record: ForecasterStatus['epochs'][number]): v.InferOutput<typeof epoch> {
  const { epoch: number, basis, decision, planHash, ...rest } = record;
  return {
    ...rest,
    number,
    state: basis,
    height: decision?.height ?? null,
    decision: decision?.stateHash ?? null,
    header: decision?.hash ?? null,
    planHash: planHash ?? null,
    included: decision?.included ?? null,
  };
}
