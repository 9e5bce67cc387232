import * as v from 'valibot';
import { SITES_MAX } from '../cluster/charter/features.ts';
import { idBytes, type Key16, type SiteId } from '../core/ids.ts';
import { streamProtocol } from '../core/ports/streams.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { within } from '../core/wire/limits.ts';
import { key16, rows, siteId, uint } from '../core/wire/schemas.ts';
import { SPEEDS } from './decaying-counts.ts';
import { RATES } from './rate-weights.ts';

/** Maximum number of resources in a reply. */
export const TRANSFERRED_MAX = 32_768;
/** Counts and weights are sent as integers, in thousandths. */
const MILLI = 1_000;
const COUNT_MAX = 1e15;
const SILENCE_MAX_S = 0xffff_ffff;

/** The requests for a resource in the whole cluster, as one PoP has counted them. */
export interface CountedDemand {
  readonly key16: Key16;
  readonly size: number;
  /** Time since the last request, s. */
  readonly silence: number;
  /** The `DecayingCounts` at that request. */
  readonly counts: readonly number[];
}

/** What a PoP has learned about demand. */
export interface LearnedDemand {
  /** See `RateWeights`. With the initial weights, a PoP without requests of its own would expect far too few. */
  readonly weights: readonly number[];
  readonly resources: readonly CountedDemand[];
}

const thousandths = (value: number): number => Math.min(COUNT_MAX, Math.round(MILLI * value));
const decimals = (length: number) =>
  v.pipe(
    rows(uint(COUNT_MAX), length),
    v.length(length),
    v.transform((values) => values.map((value) => value / MILLI)),
  );

/** Asks a peer for the resources that the cluster requests most. Like a summary, the reply names no URL. */
export const DEMAND_PROTOCOL = streamProtocol({
  name: 'demand',
  id: '/presage/demand/1',
  concurrency: 1,
  request: messageCodec(
    'demand request',
    v.strictTuple([]),
    (_: null) => [],
    () => null,
  ),
  reply: messageCodec(
    'demand reply',
    v.strictTuple([
      decimals(RATES),
      rows(v.strictTuple([key16, uint(), uint(SILENCE_MAX_S), decimals(SPEEDS)]), TRANSFERRED_MAX),
    ]),
    ({ weights, resources }: LearnedDemand) => [
      weights.map(thousandths),
      resources.map((one) => [
        idBytes(one.key16),
        Math.ceil(one.size),
        Math.min(SILENCE_MAX_S, Math.round(one.silence)),
        one.counts.map(thousandths),
      ]),
    ],
    ([weights, listed]): LearnedDemand => ({
      weights,
      resources: listed.map(([key, size, silence, counts]) => ({ key16: key, size, silence, counts })),
    }),
  ),
});

/** A stored resource, with the requests per second that its PoP expects. */
export interface ServedResource {
  readonly key16: Key16;
  readonly site: SiteId;
  readonly size: number;
  readonly rate: number;
}

const DAY_S = 86_400;

/** Asks a PoP whose clients the caller will take over what they want most of some sites. */
export const HANDOVER_PROTOCOL = streamProtocol({
  name: 'handover',
  id: '/presage/handover/1',
  concurrency: 1,
  request: messageCodec(
    'handover request',
    rows(siteId, SITES_MAX),
    (sites: readonly SiteId[]) => [...sites],
    (sites) => sites,
  ),
  reply: messageCodec(
    'handover reply',
    within(4 << 20, rows(v.strictTuple([key16, siteId, uint(), uint(COUNT_MAX)]), TRANSFERRED_MAX)),
    (served: readonly ServedResource[]) =>
      served.map((one) => [idBytes(one.key16), one.site, Math.ceil(one.size), thousandths(DAY_S * one.rate)]),
    (served) =>
      served.map(([key, site, size, daily]) => ({ key16: key, site, size, rate: daily / MILLI / DAY_S })),
  ),
});

/**
 * Combines the replies of several peers, so that a minority can neither invent demand nor inflate it. A resource that a
 * reply lacks has no requests there. An empty reply is left out, because its PoP may be new too.
 */
export function medianDemand(replies: readonly LearnedDemand[]): LearnedDemand {
  const votes = replies.filter(({ resources }) => resources.length > 0);
  const majority = Math.floor(votes.length / 2) + 1;
  /** Returns the highest value that a majority reaches. */
  const reached = (values: readonly number[]) => values.toSorted((a, b) => b - a)[majority - 1] ?? 0;
  const once = votes.flatMap(({ resources }) => [
    ...new Map(resources.map((one) => [one.key16, one])).values(),
  ]);
  const resources = [...Map.groupBy(once, (one) => one.key16)]
    .filter(([, listed]) => listed.length >= majority)
    .map(([key, listed]) => ({
      key16: key,
      size: -reached(listed.map(({ size }) => -size)),
      silence: -reached(listed.map(({ silence }) => -silence)),
      counts: Array.from({ length: SPEEDS }, (_, speed) =>
        reached(listed.map(({ counts }) => counts[speed] ?? 0)),
      ),
    }));
  const weightOf = (rate: number) => reached(votes.map(({ weights }) => weights[rate] ?? 0));
  return { weights: Array.from({ length: RATES }, (_, rate) => weightOf(rate)), resources };
}
