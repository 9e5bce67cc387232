import * as v from 'valibot';
import { choice, count, instant, list, named, nullable, number, resource, text } from '../results/fields.ts';
import { method } from './method.ts';

const copy = v.object({
  state: choice(
    ['ahead', 'held', 'pulling', 'missing', 'unneeded', 'unknown'],
    'ahead: replicated before a request; held: stored for a client; pulling: being replicated; missing: wanted, but not stored; unneeded: its utility is too low; unknown: no reply',
  ),
  label: text('The state in a few words'),
  copiedAt: nullable(instant('When the replica arrived')),
  usedAt: nullable(instant('When a client first requested the replica')),
});

const utility = v.object({
  requestsPerHour: number('Expected requests per hour'),
  savedMs: number('Time that a hit saves, ms'),
  value: number('Time saved per stored MiB and hour, ms'),
  lastEvicted: nullable(number('The same for the response that was evicted last')),
});

const region = v.object({
  region: text('Region of the clients'),
  copy: v.pipe(copy, v.description('The best state among the PoPs of the region')),
  past: list(v.number(), 'Requests per minute in the last hour, up to the current minute'),
  expected: list(
    v.number(),
    'Requests per minute that are announced or forecast by this PoP, from the next minute on',
  ),
  upper: list(v.number(), 'Upper quantile of the forecast'),
});

const spreadOfResource = v.object({
  ...named,
  answer: text('Where the resource is and why, in a sentence'),
  siblings: count('Further rising segments of the same stream'),
  size: nullable(count('Size of the body, bytes')),
  responses: count('Stored responses at the PoPs that replied, which a purge of the URL removes'),
  at: instant('Time of the last value of `past`'),
  stepMs: number('Length of a minute of demand time, real ms'),
  regions: list(region, 'Demand and replicas in each region of the charter'),
  pops: list(
    v.object({ name: text('Name of the PoP'), copy, worth: nullable(utility) }),
    'State at each PoP',
  ),
  story: list(v.object({ at: instant('When it happened'), text: text('The event') }), 'Events, oldest first'),
  stored: v.pipe(
    nullable(
      v.object({
        site: text('Site in the charter'),
        tags: list(v.string(), 'Surrogate keys'),
        receivedAt: instant('When the origin sent it'),
        freshUntil: instant('When it becomes stale'),
      }),
    ),
    v.description('The response on this PoP; null without one'),
  ),
});
export type Spread = v.InferOutput<typeof spreadOfResource>;
export type Copy = v.InferOutput<typeof copy>;

interface Needs {
  readonly monitor: { spread(resource: string | undefined): Promise<Spread[]> };
}

export const spread = method({
  summary: 'Return demand and replicas of resources at all PoPs',
  rights: 'read',
  params: v.strictObject({ resource: v.optional(resource) }),
  result: v.object({
    resources: list(spreadOfResource, 'The given resource, or else rising and announced ones'),
  }),

  run: async (params, { monitor }: Needs) => ({ resources: await monitor.spread(params.resource) }),
});
