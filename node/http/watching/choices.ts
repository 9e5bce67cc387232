import type { IndexNames } from '../../../actors/services/indexes/names.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { type Comparison, type File, shortened } from './comparison.ts';

// A version of numpy has fifty wheels, and each client takes one of them. The index cannot tell which, but the stores can:
// if some PoP has an earlier wheel for CPython 3.12 on Linux, the new one with these tags is wanted, and no other.

/** Whether some PoP stores a file. With `mayGuess`, a peer's digest counts too, which names one in 200 files wrongly. */
export type IsStored = (key: ResourceKey, mayGuess: boolean) => boolean;

/** Leaves out the new files with a `choice` that clients have not made before. Yields between short steps. */
export function* chosenOf(
  added: readonly File[],
  comparison: Comparison,
  earlier: IndexNames | undefined,
  isStored: IsStored,
): Generator<void, readonly File[]> {
  const offered = new Map(
    added.flatMap(({ series, choice }) => (choice ? [[shortened(series), choice]] : [])),
  );
  if (offered.size === 0) return added;
  const used = new Set<string>();
  for (const names of [earlier, comparison.names])
    for (const [key, series] of names?.files() ?? []) {
      if (offered.has(series) && !used.has(series) && isStored(key, key === earlier?.lastOf(series)))
        used.add(series);
      yield;
    }
  const hasChosen = [...used].some((series) => offered.get(series) === 'other');
  return added.filter(({ key, series: written, choice }) => {
    const series = shortened(written);
    if (choice !== 'other') return !choice || !hasChosen || used.has(series);
    // A version of the index that an earlier release has read lacks these series, so all their files seem new.
    return (
      used.has(series) && (earlier?.lastOf(series) !== undefined || comparison.names.lastOf(series) === key)
    );
  });
}
