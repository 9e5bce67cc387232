// Up to 0.4.0, the index of a segment was a file `NUMBER.index`. Its blocks are those of today, but a row did not name the
// blob of its entry.

export const INDEX_1_SUFFIX = '.index';
/** A row: tag, then unit, then size and mark in 16 bits each. The highest bit of the size marks an entry with a blob. */
export const INDEX_1_ROW_WORDS = 3;

export interface IndexRow1 {
  readonly tag: number;
  readonly mark: number;
  readonly unit: number;
  readonly units: number;
  readonly hasBlob: boolean;
}

export function readIndexRow1(words: Uint32Array, at: number): IndexRow1 {
  const last = words[at + 2]!;
  return {
    tag: words[at]!,
    mark: last & 0xffff,
    unit: words[at + 1]!,
    units: (last >>> 16) & 0x7fff,
    hasBlob: last >>> 31 === 1,
  };
}
