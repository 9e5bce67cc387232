import { type ByteRange, parseRanges, RANGES_MAX } from '../../../node/http/semantics/ranges.ts';
import { mustHold } from '../target.ts';

/** Parses Range, and checks that the ranges are apart and inside the body. They may come in any order. */
export function checkedRanges(text: string, size: number): ByteRange[] | undefined {
  const ranges = parseRanges(text, size);
  const sorted = [...(ranges ?? [])].sort((a, b) => a.start - b.start);
  const areApart = sorted.every(
    ({ start, end }, at) => start < end && end <= size && start > (sorted[at - 1]?.end ?? -1),
  );
  mustHold(areApart && sorted.length <= RANGES_MAX, 'ranges overlap, or exceed a limit');
  return ranges;
}
