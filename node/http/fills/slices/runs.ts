import { type Key16, key16Of, type PopId } from '../../../../protocol/core/ids.ts';
import { rangeOfSlice, SLICE_BYTES, type Slice, sliceKey } from '../../../../protocol/core/slices.ts';
import type { EdgeContext } from '../../cache/context.ts';
import type { ByteRange } from '../../semantics/ranges.ts';
import type { FillRequest } from '../fill.ts';
import { peerUseOf } from '../fill-request.ts';

// A long reader gets each *run* of missing slices as one response. With a request for each slice, it would wait a round trip
// for every few MiB. The response is cut as the reader goes on (`download.ts`), so flow control limits what is fetched in vain.
// `read-ahead.ts` decides how far a reader is trusted to go.

/** A run ends at a multiple of this many slices, because finding its end costs a hash for each. */
const RUN_SLICES_MAX = 1_024;

/** Returns the slice at which a run would end if all were missing. */
export const lastOfRun = ({ file, index }: Slice, wantedUntil: number): Slice => ({
  file,
  index: Math.max(
    index,
    Math.min(Math.ceil(wantedUntil / SLICE_BYTES), index - (index % RUN_SLICES_MAX) + RUN_SLICES_MAX) - 1,
  ),
});

/** Returns the run that begins with a slice. It ends before one that is stored, or better taken from a peer. */
export function runFrom(
  { deps: { index, cluster } }: EdgeContext,
  first: Slice,
  request: FillRequest,
  { parent, limit }: { readonly parent: PopId | undefined; readonly limit: number },
): ByteRange {
  const { file } = first;
  const keyOf = (at: number): Key16 => key16Of(sliceKey({ file, index: at }), request.resolved.site.secret);
  const isElsewhere = (key16: Key16): boolean => {
    const holders = cluster?.peers.holdersOf?.(key16) ?? [];
    return holders.length > 0 && !holders.some((pop) => pop === parent);
  };
  // The holders of the first slice have been passed over, and those of the others would be too.
  const usesPeers = peerUseOf(request) !== undefined && !isElsewhere(request.resolved.key16);
  const isMissing = (key16: Key16): boolean => !index.has(key16) && !(usesPeers && isElsewhere(key16));
  const last = lastOfRun(first, Math.min(limit, request.wantedUntil ?? 0)).index;
  let at = first.index;
  while (at < last && isMissing(keyOf(at + 1))) at += 1;
  return { start: rangeOfSlice(first).start, end: rangeOfSlice({ file, index: at }).end };
}
