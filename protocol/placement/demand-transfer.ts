import * as v from 'valibot';
import { idBytes, type Key16 } from '../ids.ts';
import { streamProtocol } from '../ports/streams.ts';
import { messageCodec } from '../wire/codec.ts';
import { key16, rows, uint } from '../wire/schemas.ts';
import { SPEEDS } from './decaying-counts.ts';

/** Maximum number of resources in a reply. */
export const TRANSFERRED_MAX = 32_768;
/** Counts are sent as integers, in thousandths. */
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
    rows(
      v.strictTuple([
        key16,
        uint(),
        uint(SILENCE_MAX_S),
        v.pipe(rows(uint(COUNT_MAX), SPEEDS), v.length(SPEEDS)),
      ]),
      TRANSFERRED_MAX,
    ),
    (demand: readonly CountedDemand[]) =>
      demand.map((one) => [
        idBytes(one.key16),
        Math.ceil(one.size),
        Math.min(SILENCE_MAX_S, Math.round(one.silence)),
        one.counts.map((count) => Math.min(COUNT_MAX, Math.round(MILLI * count))),
      ]),
    (listed) =>
      listed.map(([key, size, silence, counts]) => ({
        key16: key,
        size,
        silence,
        counts: counts.map((count) => count / MILLI),
      })),
  ),
});

/**
 * Combines the replies of several peers, so that a minority can neither invent demand nor inflate it. A resource that a
 * reply lacks has no requests there. An empty reply is left out, because its PoP may be new too.
 */
export function medianDemand(replies: readonly (readonly CountedDemand[])[]): CountedDemand[] {
  const votes = replies.filter((reply) => reply.length > 0);
  const majority = Math.floor(votes.length / 2) + 1;
  const once = votes.flatMap((reply) => [...new Map(reply.map((one) => [one.key16, one])).values()]);
  return [...Map.groupBy(once, (one) => one.key16)].flatMap(([key, listed]) => {
    if (listed.length < majority) return [];
    /** The highest value that a majority reaches. */
    const reached = (read: (one: CountedDemand) => number) =>
      listed.map(read).sort((a, b) => b - a)[majority - 1] ?? 0;
    return {
      key16: key,
      size: -reached(({ size }) => -size),
      silence: -reached(({ silence }) => -silence),
      counts: Array.from({ length: SPEEDS }, (_, speed) => reached(({ counts }) => counts[speed] ?? 0)),
    };
  });
}
