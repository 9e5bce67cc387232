import { hash as digest } from 'node:crypto';
import { compareStamps, stampAfter } from '../../core/hybrid-clock.ts';
import type { BlobHash, Key16 } from '../../core/ids.ts';
import { byBytes } from '../../core/math/integers.ts';
import { memoized } from '../../core/memoized.ts';
import type { FetchedResponse, Stamp } from '../../core/replica.ts';

/** Maximum number of versions, about 300 bytes each. The oldest are evicted, unless their replica is in memory. */
const MAX_VERSIONS = 200_000;
/** Number of earlier hashes kept per variant to detect flapping, as when two origin servers have different files. */
const RECENT_CONTENTS = 4;
/** Number of consecutive returns to a recent hash that counts as flapping. A single return is a rollback. */
const MAX_RETURNS = 3;

/** The content of a variant, stamped by the PoP that fetched it from the origin. */
export interface Version {
  readonly content: BlobHash;
  readonly size: number;
  /** Hash of the validator (ETag, else Last-Modified), 16 hex digits; empty where the origin sends none. */
  readonly validator: string;
  readonly stamp: Stamp;
}

/** Id of a variant: the key16 of the resource, followed by `variantHash`. */
export type VariantId = string;

/** Returns 16 hex digits that identify a variant, or the empty string for the empty variant. */
export const variantHash = memoized((variant) =>
  variant === '' ? '' : digest('sha256', variant).slice(0, 16),
);

export const variantId = (key16: Key16, hash: string): VariantId => key16 + hash;
export const key16OfVariant = (id: VariantId): Key16 => id.slice(0, 32) as Key16;
export const hashOfVariant = (id: VariantId): string => id.slice(32);

/** Hashes the ETag, or else Last-Modified. Weak and strong forms of an ETag are equal (RFC 9110 §8.8.3.2). */
export function validatorOf(headers: FetchedResponse['headers']): string {
  const field = (name: string) => headers.find(([key]) => key === name)?.[1];
  const value = field('etag')?.replace(/^W\//, '') ?? field('last-modified');
  return value === undefined ? '' : digest('sha256', value).slice(0, 16);
}

type Identity = Pick<Version, 'content' | 'validator'>;

/**
 * Versions differ only if both content and validator do. A new validator alone is an unstable ETag. With an unchanged
 * validator, the origin declares the content equivalent.
 */
export const isSameVersion = (a: Identity, b: Identity): boolean =>
  a.content === b.content || (a.validator !== '' && a.validator === b.validator);

/**
 * Returns the newer of two versions. The order is total, so merging is commutative, associative and idempotent. Fields
 * other than the timestamp matter only if a PoP issued the same timestamp twice.
 */
export function newer(a: Version, b: Version): Version {
  const order =
    compareStamps(a.stamp, b.stamp) ||
    byBytes(a.content, b.content) ||
    a.size - b.size ||
    byBytes(a.validator, b.validator);
  return order >= 0 ? a : b;
}

interface Entry {
  version: Version;
  /** Number of requests that this PoP had sent when it learned of the version. */
  knownAt: number;
  /** Hashes that this PoP's own fetches have superseded, latest last. */
  recent: BlobHash[];
  returns: number;
}

/** Result of comparing a fetched response with the newest known version. */
export type VersionCheck = 'first' | 'same' | 'new' | 'older' | 'flapping';

/** The newest known version of each variant, held here or elsewhere. */
export class Versions {
  readonly #entries = new Map<VariantId, Entry>();
  readonly #isHeld: (id: VariantId) => boolean;
  readonly #requests: () => number;

  /** `isHeld`: whether a replica of the variant is stored here. `requests`: the `order` of the last `FetchTicket`. */
  constructor(isHeld: (id: VariantId) => boolean, requests: () => number) {
    this.#isHeld = isHeld;
    this.#requests = requests;
  }

  get size(): number {
    return this.#entries.size;
  }

  get(id: VariantId): Version | undefined {
    return this.#entries.get(id)?.version;
  }

  /**
   * Records the origin's response to the request with this `order`, and returns its version. It replaces a version that
   * was known before the request, whatever the clocks say. Against one that became known meanwhile, the stamps decide.
   */
  note(
    id: VariantId,
    seen: Version,
    order: number,
  ): { readonly noted: VersionCheck; readonly version: Version } {
    const entry = this.#entries.get(id);
    if (!entry) {
      this.merge(id, seen);
      return { noted: 'first', version: seen };
    }
    const { version } = entry;
    if (isSameVersion(seen, version)) return { noted: 'same', version };
    if (entry.knownAt >= order && newer(version, seen) === version) return { noted: 'older', version: seen };
    if (entry.recent.includes(seen.content)) entry.returns += 1;
    else entry.returns = 0;
    if (entry.returns >= MAX_RETURNS) return { noted: 'flapping', version };
    entry.recent = [...entry.recent.filter((c) => c !== version.content), version.content].slice(
      -RECENT_CONTENTS,
    );
    entry.version = { ...seen, stamp: stampAfter(version.stamp, seen.stamp) };
    entry.knownAt = this.#requests();
    return { noted: 'new', version: entry.version };
  }

  /** Merges a version. Returns true if it is the first one or newer than the known one. */
  merge(id: VariantId, version: Version): boolean {
    const entry = this.#entries.get(id);
    if (!entry) {
      this.#entries.set(id, { version, knownAt: this.#requests(), recent: [], returns: 0 });
      return true;
    }
    if (newer(entry.version, version) === entry.version) return false;
    entry.version = version;
    entry.knownAt = this.#requests();
    return true;
  }

  /** Evicts versions above the limit, examining at most `scan` entries. Returns the evicted ids. */
  trim(scan: number): VariantId[] {
    const dropped: VariantId[] = [];
    let scanned = 0;
    while (this.#entries.size > MAX_VERSIONS && scanned < scan) {
      const first = this.#entries.entries().next().value;
      if (!first) break;
      const [id, entry] = first;
      this.#entries.delete(id);
      if (this.#isHeld(id)) this.#entries.set(id, entry);
      else dropped.push(id);
      scanned += 1;
    }
    return dropped;
  }
}
