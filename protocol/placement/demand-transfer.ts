import * as v from 'valibot';
import { SITES_MAX } from '../cluster/charter/features.ts';
import { streamProtocol } from '../core/ports/streams.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { NO_FIELDS, record } from '../core/wire/fields.ts';
import { within } from '../core/wire/limits.ts';
import { converted, fitted, type Value } from '../core/wire/packing.ts';
import { key16, rows, siteId, uint } from '../core/wire/schemas.ts';
import { SPEEDS } from './decaying-counts.ts';
import { RATES } from './rate-weights.ts';

/** Maximum number of resources in a reply. */
export const TRANSFERRED_MAX = 32_768;
/** Counts and weights are sent as integers, in thousandths. */
const MILLI = 1_000;
const COUNT_MAX = 1e15;
const SILENCE_MAX_S = 0xffff_ffff;

const thousandths = (value: number): number => Math.min(COUNT_MAX, Math.round(MILLI * value));
const decimals = (length: number) =>
  v.pipe(
    rows(
      converted(uint(COUNT_MAX), (value) => value / MILLI, thousandths),
      length,
    ),
    v.length(length),
  );
const size = fitted(uint(), Math.ceil);

/** The requests for a resource in the whole cluster, as one PoP has counted them. */
const countedDemand = record({
  key16,
  size,
  /** Time since the last request, s. */
  silence: fitted(uint(SILENCE_MAX_S), (seconds) => Math.min(SILENCE_MAX_S, Math.round(seconds))),
  /** The `DecayingCounts` at that request. */
  counts: decimals(SPEEDS),
});

const learnedDemand = record({
  /** See `RateWeights`. With the initial weights, a PoP without requests of its own would expect far too few. */
  weights: decimals(RATES),
  resources: rows(countedDemand, TRANSFERRED_MAX),
});
/** What a PoP has learned about demand. */
export type LearnedDemand = Value<typeof learnedDemand>;

/** Asks a peer for the resources that the cluster requests most. Like a summary, the reply names no URL. */
export const DEMAND_PROTOCOL = streamProtocol({
  name: 'demand',
  id: '/presage/demand/1',
  concurrency: 1,
  request: messageCodec('demand request', NO_FIELDS),
  reply: messageCodec('demand reply', learnedDemand),
});

const servedResource = record({
  key16,
  site: siteId,
  size,
  rate: converted(
    uint(COUNT_MAX),
    (daily) => daily / MILLI / DAY_S,
    (rate) => thousandths(DAY_S * rate),
  ),
});
/** A stored resource, with the requests per second that its PoP expects. */
export type ServedResource = Value<typeof servedResource>;

const DAY_S = 86_400;

/** Asks a PoP whose clients the caller will take over what they want most of some sites. */
export const HANDOVER_PROTOCOL = streamProtocol({
  name: 'handover',
  id: '/presage/handover/1',
  concurrency: 1,
  request: messageCodec('handover request', rows(siteId, SITES_MAX)),
  reply: messageCodec('handover reply', within(4 << 20, rows(servedResource, TRANSFERRED_MAX))),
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
