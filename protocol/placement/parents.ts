import { rendezvous } from '../core/math/rendezvous.ts';
import { costMs, type FetchSource, fetchMs, isNear, NEAR_MS } from './miss-cost.ts';

// The choice of a parent. Misses collapse at a parent only if all PoPs choose the same one, and no client should wait
// for them to agree. So each PoP tells the others how far the origin is from it, and all rank the same figures.
//
// Virginia and Ohio are 50 and 55 ms from the origin, and London 130 ms. The first two count as equal, and a hash of
// the URL divides the files between them. If one fails, all PoPs turn to the other, and then to London.
//
// - A PoP uses only those that rank before itself. With equal figures, there is thus no cycle.
// - A PoP that has never requested the origin counts as one of the nearest, until its first request measures it.

/** Share by which two times to an origin may differ, and still count as equal. */
const EQUAL_SHARE = 0.05;
/** Longest time to the first byte through a parent, relative to the direct way. */
const DETOUR_MAX = 1.5;
/** Share of the direct time that a parent must save on small files. Its own work and pacing cost less than that. */
const GAIN_MIN = 0.15;
/** Mean size from which the origin's bandwidth matters more than a detour, bytes. */
const LARGE_BYTES = 256 * 1024;

/** Returns the PoPs in the order in which they are the parent of a file. `times` are their least times to the origin, ms. */
export function rankParents<Pop extends string>(
  file: string,
  times: ReadonlyMap<Pop, number | undefined>,
): Pop[] {
  const ranked: Pop[] = [];
  for (let left = rendezvous(file, [...times.keys()]); left.length > 0;) {
    const leastMs = Math.min(...left.map((pop) => times.get(pop) ?? Number.POSITIVE_INFINITY));
    const isNearest = (pop: Pop) => (times.get(pop) ?? 0) <= leastMs + equalWithinMs(leastMs);
    ranked.push(...left.filter(isNearest));
    left = left.filter((pop) => !isNearest(pop));
  }
  return ranked;
}

export const equalWithinMs = (originMs: number): number => Math.max(NEAR_MS, EQUAL_SHARE * originMs);

/** Describes the way to the origin through a peer that is `nearerMs` closer to it. Their connection is warm. */
export function throughParent(peer: FetchSource, origin: FetchSource, nearerMs: number): FetchSource {
  // Save at most the round trip to the peer. A larger difference only shows that the PoPs measured different URLs.
  const savedMs = Math.min(nearerMs, peer.roundTripMs);
  return {
    ...origin,
    firstByteMs: peer.firstByteMs + Math.max(0, origin.firstByteMs - savedMs),
    roundTripMs: Math.max(0, origin.roundTripMs - savedMs),
  };
}

/**
 * Returns why a client's miss should go through a parent, if it should. `sizes` are those of similar files. A file that
 * resembles none may be large.
 *
 * The parts of a page are missed all at once, and the slowest decides. Directly, each would need a connection of its own,
 * and text might come uncompressed. So one that `isPart` takes a parent that lies on its way.
 */
export function whyParent(
  { peer, through }: { readonly peer: FetchSource; readonly through: FetchSource },
  origin: FetchSource,
  sizes: readonly number[],
  isPart = false,
): 'near' | 'part' | 'large' | 'faster' | undefined {
  if (isNear(peer)) return 'near';
  if (through.firstByteMs > DETOUR_MAX * origin.firstByteMs) return undefined;
  if (isPart && (1 - GAIN_MIN) * through.firstByteMs <= origin.firstByteMs) return 'part';
  const total = (of: (size: number) => number) => sizes.reduce((sum, size) => sum + of(size), 0);
  if (total((size) => size) >= sizes.length * LARGE_BYTES) return 'large';
  const directMs = total((size) => costMs(origin, size));
  return total((size) => fetchMs(through, size)) < (1 - GAIN_MIN) * directMs ? 'faster' : undefined;
}
