import { LeastRecentlyUsed } from '../../simulation/eviction-order.ts';
import { ringLayout } from '../../simulation/layout.ts';
import { Replay } from '../../simulation/replay.ts';
import { type Trace, TraceBuilder } from '../../simulation/trace.ts';
import type { ClientResult } from '../cluster/clients.ts';
import { ORIGIN_PACE, type OriginFetch } from '../cluster/origin.ts';
import { itemAt } from '../load/load.ts';

/** Cost of the requests of a run with one kind of cache. */
export interface Cost {
  /** Requests that waited for another PoP or the origin, and those of them that waited for the origin. */
  readonly waited: number;
  readonly waitedForOrigin: number;
  readonly originRequests: number;
  readonly originBytes: number;
}

/** Counts the cost of Presage. A miss waited for the origin if the origin was sending that file at the same time. */
export function measuredCost(results: readonly ClientResult[], fetches: readonly OriginFetch[]): Cost {
  const byPath = Map.groupBy(fetches, ({ path }) => path);
  const misses = results.filter(({ hit }) => !hit);
  const overlaps = ({ path, sentAt, doneAt }: ClientResult) =>
    byPath.get(path)?.some(({ from, to }) => from <= doneAt && sentAt <= to);
  return {
    waited: misses.length,
    waitedForOrigin: misses.filter(overlaps).length,
    originRequests: fetches.length,
    originBytes: fetches.reduce((sum, { bytes }) => sum + bytes, 0),
  };
}

/**
 * Replays the same requests, at the same PoPs and times, on caches that evict the least recently used file. The model
 * favors them: peers respond instantly, metadata takes no storage, and a file expires only when it has changed.
 */
export function replayedCost(results: readonly ClientResult[], storage: number, usesPeers: boolean): Cost {
  const trace = traceOf(results);
  const { latencyMs, bandwidth } = ORIGIN_PACE;
  const originS = (latencyMs[0] + latencyMs[1]) / 2 / 1000;
  const cost = { waited: 0, waitedForOrigin: 0, originRequests: 0 };
  /** End of the last origin fetch, s. Earlier requests are collapsed into it, and wait too. */
  const fetchedAt = new Map<number, number>();
  const requested = (index: number, replay: Replay) => {
    const pop = itemAt(trace.pop, index);
    const resource = itemAt(trace.resource, index);
    const fetch = usesPeers ? resource : resource * trace.pops + pop;
    const isStored = replay.has(pop, resource);
    if (!isStored && (!usesPeers || replay.peerMs(pop, resource) === undefined)) {
      cost.originRequests += 1;
      fetchedAt.set(fetch, replay.now + originS);
    }
    const isFetching = replay.now < (fetchedAt.get(fetch) ?? 0);
    if (isFetching) cost.waitedForOrigin += 1;
    if (isFetching || !isStored) cost.waited += 1;
  };
  const { originBytes } = new Replay(
    trace,
    { ...ringLayout(trace.pops), storage, bandwidth, fetchRate: bandwidth },
    { name: 'lru', usesPeers, requested, createOrder: () => new LeastRecentlyUsed(trace.sizes.length) },
  ).run();
  return { ...cost, originBytes };
}

function traceOf(results: readonly ClientResult[]): Trace {
  const builder = new TraceBuilder();
  for (const { sentAt, pop, path, version, bytes } of results)
    builder.add({ at: sentAt, client: pop, key: `${version} ${path}`, bytes });
  // With as many labels as PoPs, each label gets a PoP of its own.
  return builder.finish(new Set(results.map(({ pop }) => pop)).size, (pop) => pop);
}
