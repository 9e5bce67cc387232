import type { Key16 } from '../../core/ids.ts';
import { product, quotient } from '../../core/math/integers.ts';
import type { RefreshRange, VectorResource } from './demand-vector.ts';
import { proposalBytesMax } from './proposal.ts';

/**
 * Proposals have no room for all known resources, and most of these have not changed. So PoPs refresh them in rotation:
 * each height continues, in the order of keys, where the previous one ended. All correct PoPs derive the same range
 * from the decided state. As keys are hashes, each range has resources of all kinds. A resource that no PoP proposes in
 * its range fades.
 */

/** Estimated size of a resource in a proposal, and of each of its regions, bytes. */
const RESOURCE_BYTES = 26;
const REGION_BYTES = 11;
/**
 * Maximum size of the refreshed resources in a proposal: half of a summary's, so that agreeing costs less than
 * counting.
 */
const REFRESH_BYTES = 32 * 1024;
/** They take at most half of a proposal. New and changed resources get the rest. */
const SHARE = 2;
/** At most a quarter of the vector is refreshed at a height, even if more would fit, except for `SMALL_BYTES`. */
const QUARTER = 4;
const SMALL_BYTES = 4 * 1024;

/** The least possible key. */
export const FIRST_KEY = '0'.repeat(32) as Key16;

const sizeOf = ({ regions }: VectorResource): number => RESOURCE_BYTES + REGION_BYTES * regions.length;

/**
 * The resources to refresh at the next height.
 *
 * @param from the least key to refresh
 * @param pops size of the roster
 * @param forecasters number of PoPs that forecast each key; with fewer, all proposals together have room for more keys
 */
export function nextRange(
  vector: readonly VectorResource[],
  from: Key16,
  pops: number,
  forecasters: number,
): RefreshRange {
  const each = Math.min(REFRESH_BYTES, quotient(proposalBytesMax(pops), SHARE));
  const all = quotient(product(each, Math.max(1, pops)), Math.max(1, forecasters));
  let total = 0;
  for (const resource of vector) total += sizeOf(resource);
  const room = Math.min(all, Math.max(SMALL_BYTES, Math.ceil(total / QUARTER)));
  const found = vector.findIndex(({ key16 }) => key16 >= from);
  const first = found < 0 ? vector.length : found;
  let end = first;
  let size = 0;
  for (const resource of vector.slice(first)) {
    if (size >= room) break;
    size += sizeOf(resource);
    end += 1;
  }
  return { first, end, heights: Math.max(1, Math.ceil(total / room)) };
}

/** The key with which the range after `end` begins. */
export const keyAfter = (vector: readonly VectorResource[], { end }: RefreshRange): Key16 =>
  vector[end]?.key16 ?? FIRST_KEY;
