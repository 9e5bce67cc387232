import type { SiteId } from '../core/ids.ts';
import { SPEEDS } from './decaying-counts.ts';
import { fetchMs, sourceOfMiss } from './miss-cost.ts';
import type { TrackedResources } from './tracked-resources.ts';

// The miss that a proactive replica has replaced. Nobody can measure it, but the replica was itself fetched like a miss.
//
// Tokyo copies a file from Frankfurt in 260 ms. A client in Tokyo requests it ten minutes later. By then Singapore stores
// it too, 70 ms away. Without replication, Singapore would have it only if one of its own clients had requested it. PoPs
// do not tell each other that, so the chance follows from the requests in the whole cluster. At a chance of a half, the
// miss would have taken 165 ms.
//
// The estimate errs low: a fetch counts at most as long as a usual miss at the origin, because replication may be slowed
// down on purpose. Without a measured fetch, every holder counts as a source.

/** How a proactive replica was fetched. */
export interface ReplicaFetch {
  /** Time that it took, or has taken so far, ms. Undefined if that was only a part of what the client has read. */
  readonly ms: number | undefined;
  /** Whether the origin sent it, also through a parent. */
  readonly isFromOrigin: boolean;
}

export interface AvoidedMiss {
  /** Expected time until the last byte, ms. */
  readonly ms: number;
  /** Chance that the origin would have sent it, 0 … 1. */
  readonly originChance: number;
}

export interface FirstUse {
  readonly site: SiteId;
  /** Bytes that the miss would have fetched. */
  readonly size: number;
  /** Undefined after a restart. */
  readonly fetch: ReplicaFetch | undefined;
}

/** Estimates the miss that the first use of a proactive replica would have been. `now` is demand time, s. */
export function avoidedMiss(
  tracked: TrackedResources,
  resource: number,
  { site, size, fetch }: FirstUse,
  now: number,
): AvoidedMiss {
  const origin = tracked.originOf(site);
  const key16 = tracked.numbers.keyOf(resource);
  const holders = (key16 ? tracked.peers.holders(key16) : []).map(({ pop }) => tracked.fetchTimes.peer(pop));
  const peerTimes = holders
    .filter((peer) => sourceOfMiss(peer, origin, size) === peer)
    .map((peer) => fetchMs(peer, size))
    .sort((a, b) => a - b);
  const ownMs = Math.min(fetch?.ms ?? Number.POSITIVE_INFINITY, fetchMs(origin, size));
  const chance = fetch?.ms !== undefined || fetch?.isFromOrigin ? requestedChance(tracked, resource, now) : 1;
  let [ms, left] = [0, 1];
  for (const peerMs of peerTimes) {
    ms += left * chance * Math.min(ownMs, peerMs);
    left *= 1 - chance;
  }
  const endsAtOrigin = fetch?.isFromOrigin || (holders.length > 0 && peerTimes.length === 0);
  return { ms: ms + left * ownMs, originChance: endsAtOrigin ? left : 0 };
}

/** Returns the chance that a given other PoP has had a request for a resource, apart from the one that had the first. */
function requestedChance({ cluster }: TrackedResources, resource: number, now: number): number {
  const counts = new Float64Array(SPEEDS);
  cluster.counts.read(resource, now, counts);
  const later = Math.max(0, (counts.at(-1) ?? 0) - 1);
  return 1 - (1 - 1 / Math.max(1, cluster.pops - 1)) ** later;
}
