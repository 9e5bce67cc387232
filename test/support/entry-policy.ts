import type { EntryPolicy } from '../../protocol/core/ports/entries.ts';

/** Evicts by the number of uses per byte, and leaves the whole budget to entries. */
export const usePolicy: EntryPolicy = {
  utilityOf: ({ uses, bytes }) => (uses + 1) / bytes,
  removed: () => undefined,
  usedElsewhere: () => 0,
  evictElsewhere: async () => false,
};
