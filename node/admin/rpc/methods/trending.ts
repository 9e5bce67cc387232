import * as v from 'valibot';
import type { Actors } from '../../../../actors/supervision/actors.ts';
import type { Trending } from '../../../../forecasting/signals/trends.ts';
import type { ClusterDocuments } from '../../../cluster/documents.ts';
import { decimal, instant as formatInstant, table } from '../../../platform/terminal.ts';
import { boolean, choice, count, instant, limit, list, named, number, text } from '../results/fields.ts';
import { keysOf, type Naming, regionOf } from '../results/names.ts';
import { ASK_MS, method } from './method.ts';

const trend = v.object({
  ...named,
  region: text('Region of the clients'),
  since: instant('When demand began to rise, demand time'),
  perMinute: number('Current requests per minute'),
  usualPerMinute: number('Requests per minute expected from its history'),
  expectedPerMinute: number('Requests per minute forecast for the next horizon'),
  noticedBy: choice(
    ['seconds', 'minutes', 'peer'],
    'seconds: counts of one second; minutes: counts of one minute; peer: report of another PoP',
  ),
  held: boolean('Whether this PoP stores the resource'),
});

interface Needs extends Pick<Naming, 'names' | 'store'> {
  readonly actors: Pick<Actors, 'forecaster'>;
  readonly operator: Pick<ClusterDocuments, 'charters'>;
}

export const trending = method({
  summary: 'List resources with rising demand',
  rights: 'read',
  params: v.strictObject({ limit: limit(20), region: v.optional(text('Only demand from this region')) }),
  result: v.object({
    resources: list(trend, 'Resources, steepest rise first'),
    learningMs: count('Time until usual demand is known well enough to detect a rise, ms of demand time'),
  }),
  command: { section: 'demand', options: { limit: '--limit <N>', region: '--region <REGION>' } },

  async run({ limit: rows, region: name }, daemon: Needs) {
    const region = regionOf(daemon, name);
    const { trends, learningMs } = await daemon.actors.forecaster.ask<Trending>(
      (reply) => ({ type: 'trending', limit: rows, region, reply }),
      ASK_MS,
    );
    return {
      learningMs,
      resources: trends.map(({ key16, ...rates }) => ({
        ...keysOf(daemon, key16),
        ...rates,
        noticedBy: 'minutes' as const,
        held: daemon.store.replicas.catalogue.has(key16),
      })),
    };
  },

  print({ resources, learningMs }) {
    const minutes = Math.ceil(learningMs / 60_000);
    if (resources.length === 0 && minutes > 0)
      return `learning, ${minutes} ${minutes === 1 ? 'minute' : 'minutes'} left`;
    if (resources.length === 0) return 'no resource has rising demand';
    const titles = ['resource', 'region', '>per min', '>usual', '>expected', 'since', 'noticed by', 'held'];
    return table(
      titles,
      resources.map((one) => [
        one.key,
        one.region,
        decimal(one.perMinute),
        decimal(one.usualPerMinute),
        decimal(one.expectedPerMinute),
        formatInstant(one.since),
        one.noticedBy,
        one.held,
      ]),
    );
  },
});
