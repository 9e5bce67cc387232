// The reference for all oracles of bytes, owners, age and cuts is the origin without a cache. A response is
//
// - *whole*: one version of its resource, and cut only if its source broke, or to prevent a mixed body;
// - *the client's own*: the origin would have given it to this client;
// - *current*: it was so within its lifetime, and after every acknowledged purge;
// - *harmless*: the origin ends in the same state as without a cache. A request may only be late.
//
// This file is the whole list of exceptions. An oracle that has found a difference states the facts, and a row here decides.
// A sentence in the manual excuses nothing. If no row fits, mend the product, or list the seed in `red-seeds.ts`.
// An oracle may demand more than this file, as the table of sharing does, but never less.

/** The reasons of an origin for another response that a preset may overrule. */
export type Overruled =
  | 'deny list'
  | 'address or listed cookie'
  | 'token in a path'
  | 'cookie for a file'
  | 'signed picture with a long name';

/** What an oracle must state to use a row. Times are ms. */
interface Facts {
  1: { readonly hasStatedLifetime: boolean; readonly isPrivate: boolean; readonly hasFittingVary: boolean };
  2: {
    readonly hasEqualStrongValidators: boolean;
    readonly hasEqualSizes: boolean;
    /** Whether the cluster has seen a write, a hard purge or a change of origin between the two versions. */
    readonly isEnded: boolean;
  };
  3: {
    readonly overdueMs: number;
    readonly whileRevalidateMs: number;
    /** From `stale-if-error`, or from the key `staleIfError`. */
    readonly ifErrorMs: number;
    readonly isOriginFailing: boolean;
  };
  /** Whether the operator has written a key that asks for this. Those of a preset do not count. */
  4: { readonly isWritten: boolean };
  5: {
    readonly preset: string | undefined;
    readonly cause: Overruled | undefined;
  };
  6: {
    readonly isCutOff: boolean;
    readonly hasJustStarted: boolean;
    readonly hasStaleIfError: boolean;
    readonly reachesOrigin: boolean;
  };
  7: { readonly isWriteLost: boolean };
  8: {
    readonly isPlayer: boolean;
    readonly hasExpiredMeanwhile: boolean;
    readonly isPurgedMeanwhile: boolean;
    /** Time from the change of the file until the client's first request. */
    readonly sinceChangeMs: number;
  };
}

export type Row = keyof Facts;

const ROWS: { readonly [R in Row]: { readonly name: string; covers(facts: Facts[R]): boolean } } = {
  /**
   * The origin has given a response a lifetime, without `private` or a fitting `Vary`. It then goes to everybody, even to a
   * client whose cookie or API key would have changed it.
   */
  1: {
    name: 'shared by its headers',
    covers: ({ hasStatedLifetime, isPrivate, hasFittingVary }) =>
      hasStatedLifetime && !isPrivate && !hasFittingVary,
  },
  /** Equal strong validators and sizes mean equal bytes, until the cluster sees a write, a hard purge or a change of origin. */
  2: {
    name: 'equal validators',
    covers: ({ hasEqualStrongValidators, hasEqualSizes, isEnded }) =>
      hasEqualStrongValidators && hasEqualSizes && !isEnded,
  },
  /** An expired response is served under `stale-while-revalidate`, `stale-if-error` or `staleIfError`. */
  3: {
    name: 'allowed to be stale',
    covers: ({ overdueMs, whileRevalidateMs, ifErrorMs, isOriginFailing }) =>
      overdueMs <= Math.max(whileRevalidateMs, isOriginFailing ? ifErrorMs : 0),
  },
  /** A rule that the operator wrote does what it says. */
  4: { name: 'rule of the operator', covers: ({ isWritten }) => isWritten },
  /**
   * A preset's hit is what the origin gives a stranger. It also goes to clients whom the origin would treat otherwise for their
   * address, or for a cookie that the preset lists. A token in a path can pass for a name. Under
   * `static` and `wordpress`, files do not depend on cookies, a picture with a long name is fingerprinted and not signed, and
   * `keepRemoved` keeps such a file that was public. Allow lists, signed downloads and plugins are no exceptions.
   */
  5: {
    name: 'assumption of a preset',
    covers: ({ preset, cause }) =>
      cause === 'deny list' || cause === 'address or listed cookie' || cause === 'token in a path'
        ? preset !== undefined
        : cause !== undefined && (preset === 'static' || preset === 'wordpress'),
  },
  /**
   * A running PoP that is cut off serves what it has. One that has just started does so only under `staleIfError`, while it
   * reaches neither its peers nor the origin.
   */
  6: {
    name: 'PoP that is cut off',
    covers: ({ isCutOff, hasJustStarted, hasStaleIfError, reachesOrigin }) =>
      isCutOff && (!hasJustStarted || (hasStaleIfError && !reachesOrigin)),
  },
  /** A write that is lost with a PoP's disk, or with its own response, shows only after the lifetime. */
  7: { name: 'lost write', covers: ({ isWriteLost }) => isWriteLost },
  /**
   * A client that joins ranges without `If-Range` can mix versions if a stored file expires or is purged meanwhile, or if the
   * file has changed in the last 10 s. A client that says it is a media player does not wait for that check.
   */
  8: {
    name: 'ranges without If-Range',
    covers: ({ isPlayer, hasExpiredMeanwhile, isPurgedMeanwhile, sinceChangeMs }) =>
      isPlayer || hasExpiredMeanwhile || isPurgedMeanwhile || sinceChangeMs <= 10_000,
  },
};

export const covers = <R extends Row>(row: R, facts: Facts[R]): boolean => ROWS[row].covers(facts);

/** Decides on the differences that oracles find, and counts how often each row has excused one. */
export class Exceptions {
  readonly #uses = new Map(Object.keys(ROWS).map((row) => [Number(row) as Row, 0]));

  /** Ask only about a response that is wrong without the row, or the count means nothing. */
  excuse<R extends Row>(row: R, facts: Facts[R]): boolean {
    const isCovered = covers(row, facts);
    if (isCovered) this.#uses.set(row, this.usesOf(row) + 1);
    return isCovered;
  }

  usesOf(row: Row): number {
    return this.#uses.get(row) ?? 0;
  }

  toString(): string {
    const uses = [...this.#uses].map(([row, count]) => `${row} (${ROWS[row].name}) ${count}×`);
    return `exceptions used: ${uses.join(', ')}`;
  }
}
