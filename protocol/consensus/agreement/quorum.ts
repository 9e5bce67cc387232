/**
 * Sizes that make consensus safe in a roster. Any two quorums have at least `maxFaulty + 1` members in common, hence a
 * correct one. The correct members alone are a quorum, even if up to `crashes` of them are offline.
 */
export interface Quorum {
  /** Members of the roster, n. */
  readonly size: number;
  /** Maximum number of Byzantine members that the cluster tolerates, b = ⌊(n−1)/3⌋. */
  readonly maxFaulty: number;
  /** Number of members that can decide, q = ⌊(n+b)/2⌋ + 1. The usual 2b+1 is too low unless n = 3b+1. */
  readonly quorum: number;
}

export function quorumOf(size: number): Quorum {
  const maxFaulty = Math.floor((size - 1) / 3);
  const quorum = Math.floor((size + maxFaulty) / 2) + 1;
  return { size, maxFaulty, quorum };
}
