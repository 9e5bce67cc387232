import type { PopId } from '../../core/ids.ts';

export interface Acquaintance {
  readonly self: PopId;
  /** All PoPs whose certificate this PoP has ever seen, including expired ones. */
  readonly known: Iterable<PopId>;
  /** The voting members, and those with which consensus started. */
  readonly members: Iterable<PopId>;
  /** Whether the operator has retired or revoked a PoP. */
  isExcluded(pop: PopId): boolean;
}

/**
 * Returns the other PoPs that may be serving clients, sorted. Only the operator can end that: a PoP that is silent, has
 * left the roster or has an expired certificate still responds to the clients that reach it.
 */
export const mayBeServing = ({ self, known, members, isExcluded }: Acquaintance): PopId[] =>
  [...new Set([...known, ...members])].filter((pop) => pop !== self && !isExcluded(pop)).sort();

export interface Replies {
  /** The PoPs that may be serving, as far as the issuer or any PoP that has acknowledged knows. */
  readonly awaited: Iterable<PopId>;
  readonly acknowledged: ReadonlySet<PopId>;
  /** PoPs whose key is on several machines. Their acknowledgment proves nothing about the other machines. */
  readonly cloned: Iterable<PopId>;
  isDrained(pop: PopId): boolean;
}

/** Returns the PoPs that may lack a notice, sorted. A purge is complete if none is `missing`. */
export function absentFrom({ awaited, acknowledged, cloned, isDrained }: Replies): {
  readonly missing: PopId[];
  readonly drained: PopId[];
} {
  const silent = [...awaited].filter((pop) => !acknowledged.has(pop));
  const absent = [...new Set([...silent, ...cloned])].sort();
  return { missing: absent.filter((pop) => !isDrained(pop)), drained: absent.filter(isDrained) };
}
