import { LeastRecentlyUsed } from '../../simulation/eviction-order.ts';
import { localLayout } from '../../simulation/layout.ts';
import { Replay } from '../../simulation/replay.ts';
import { type Trace, TraceBuilder } from '../../simulation/trace.ts';
import type { ClientResult } from '../cluster/clients.ts';
import { ORIGIN_PACE, type OriginFetch } from '../cluster/origin.ts';

/** Cost of the requests of a run with one kind of cache. */
export interface DemoCost {
  /** Requests that waited for another PoP or the origin, and those of them that waited for the origin. */
  readonly waited: number;
  readonly waitedForOrigin: number;
  readonly originRequests: number;
  readonly originBytes: number;
}

/** Counts the cost of Presage. A miss waited for the origin if the origin was sending that file at the same time. */
export function measuredCost(results: readonly ClientResult[], fetches: readonly OriginFetch[]): DemoCost {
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
 * favors them: peers have no distance, metadata takes no storage, and a file expires only when it has changed.
 */
export function replayedCost(
  results: readonly ClientResult[],
  storage: number,
  usesPeers: boolean,
): DemoCost {
  const trace = traceOf(results);
  const { latencyMs, bandwidth } = ORIGIN_PACE;
  const layout = localLayout(trace.pops, (latencyMs[0] + latencyMs[1]) / 2);
  const replay = new Replay(
    trace,
    { ...layout, storage, bandwidth, fetchRate: bandwidth },
    {
      name: 'lru',
      upstream: usesPeers ? 'peers' : 'origin',
      createOrder: () => new LeastRecentlyUsed(trace.sizes.length),
    },
  );
  replay.run();
  const { requests, hits, waitedForOrigin, originRequests, originBytes } = replay.totals;
  return { waited: requests - hits, waitedForOrigin, originRequests, originBytes };
}

function traceOf(results: readonly ClientResult[]): Trace {
  const builder = new TraceBuilder();
  for (const { sentAt, pop, path, version, bytes } of results)
    builder.add({ at: sentAt, client: pop, key: `${version} ${path}`, bytes });
  // With as many labels as PoPs, each label gets a PoP of its own.
  return builder.finish(new Set(results.map(({ pop }) => pop)).size, (pop) => pop);
}
