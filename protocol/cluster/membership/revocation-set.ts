import type { PopId } from '../../core/ids.ts';
import type { Genesis, TrustAnchor } from './genesis.ts';
import { type Revocation, type RevocationList, verifyRevocations } from './revocation.ts';

// Revocations only accumulate. Each list repeats the one before it, but two copies of the operator's directory can sign
// lists that do not know of each other, with any versions. So a key is revoked if any list names it. Such *forks* are
// kept and passed on until the operator signs a list that covers them all.

export interface SignedRevocations extends RevocationList {
  readonly signed: Uint8Array;
}

/** Returns each key once, with the earliest time of its compromise. */
export function mergeRevocations(all: readonly Revocation[]): Revocation[] {
  const merged = new Map<PopId, Revocation>();
  for (const one of all) if (!isAsStrict(merged.get(one.pop), one)) merged.set(one.pop, one);
  return [...merged.values()];
}

const isAsStrict = (one: Revocation | undefined, other: Revocation): boolean =>
  one !== undefined && (one.since ?? 0) <= (other.since ?? 0);

/** Whether `list` revokes all that `other` does. */
export function coversRevocations(list: RevocationList, other: RevocationList): boolean {
  const byKey = new Map(list.revoked.map((one) => [one.pop, one]));
  return other.revoked.every((one) => isAsStrict(byKey.get(one.pop), one));
}

const replaces = (list: RevocationList, other: RevocationList): boolean =>
  list.version >= other.version && coversRevocations(list, other);

/** The union of revocation lists. The result does not depend on the order in which they arrive. */
export class RevocationSet implements RevocationList {
  readonly genesis: Genesis;
  readonly #operatorKey: Uint8Array;
  #lists: readonly SignedRevocations[] = [];
  #revoked: readonly Revocation[] = [];
  #keys: ReadonlySet<PopId> = new Set();

  /** Throws like `add`. */
  constructor(trust: TrustAnchor, lists: readonly Uint8Array[] = []) {
    this.genesis = trust.genesis;
    this.#operatorKey = trust.operatorKey;
    for (const list of lists) this.add(list);
  }

  /** The lists that no other one replaces, the highest version first. Usually there is at most one. */
  get lists(): Uint8Array[] {
    return this.#lists.map(({ signed }) => signed);
  }

  /** The highest version; 0 without a list. */
  get version(): number {
    return this.#lists[0]?.version ?? 0;
  }

  get revoked(): readonly Revocation[] {
    return this.#revoked;
  }

  has(key: PopId): boolean {
    return this.#keys.has(key);
  }

  /** Verifies a list, and returns whether it is news. Throws `ADMIT_CERTIFICATE`. */
  add(signed: Uint8Array): boolean {
    const list = { ...verifyRevocations(signed, this.#operatorKey, this.genesis), signed };
    if (this.#lists.some((one) => replaces(one, list))) return false;
    this.#lists = [...this.#lists.filter((one) => !replaces(list, one)), list].sort(
      (a, b) => b.version - a.version,
    );
    this.#revoked = mergeRevocations(this.#lists.flatMap(({ revoked }) => revoked));
    this.#keys = new Set(this.#revoked.map(({ pop }) => pop));
    return true;
  }
}
