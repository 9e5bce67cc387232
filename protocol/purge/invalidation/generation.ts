import { type PopId, wordAt } from '../../core/ids.ts';
import type { SeriesId } from './batch.ts';
import type { IssuedPurge, PurgeTarget } from './purge.ts';

/** Memory for one purge, bytes. */
export const BATCHED_PURGE_BYTES = 34;

/** What a fence is compared with. */
export interface PurgeMatch {
  readonly issuer: PopId;
  readonly seq: number;
  readonly soft: boolean;
  /** Position in the order in which this PoP applied purges since it started. */
  readonly ordinal: number;
}

/** Purges that this PoP has missed and cannot get any more. They count as a hard purge that no fence covers. */
export interface PurgeGap {
  /** Hashes of their sites; undefined for all. */
  readonly sites: ReadonlySet<string> | undefined;
  readonly ordinal: number;
}

/**
 * The purges of some batches, which are forgotten together: a chained hash table outside the heap. It keeps 64 bits of each
 * scope, because a collision only purges one more file.
 */
export class PurgeGeneration {
  /** The last batch of each series that went into it. */
  readonly progress = new Map<SeriesId, number>();
  readonly gaps: PurgeGap[] = [];
  /** One purge by prefix for each site and length. */
  readonly prefixes = new Map<string, PurgeTarget>();
  lastOrdinal = 0;
  size = 0;
  /** Set once it is being applied to the disks. */
  isClosed = false;
  readonly #salt: number;
  readonly #issuers: PopId[] = [];
  /** Rows count from 1, so that 0 ends a chain. */
  readonly #buckets: Uint32Array;
  readonly #next: Uint32Array;
  readonly #scopes: Int32Array;
  readonly #seqs: Float64Array;
  readonly #ordinals: Float64Array;
  /** Twice the index in `#issuers`, and 1 more for a soft purge. */
  readonly #kinds: Uint16Array;

  /** `salt` keeps an issuer from choosing scopes that share a chain. */
  constructor(capacity: number, salt: number) {
    this.#salt = salt;
    this.#buckets = new Uint32Array(capacity);
    this.#next = new Uint32Array(capacity + 1);
    this.#scopes = new Int32Array(2 * (capacity + 1));
    this.#seqs = new Float64Array(capacity + 1);
    this.#ordinals = new Float64Array(capacity + 1);
    this.#kinds = new Uint16Array(capacity + 1);
  }

  get room(): number {
    return this.isClosed ? 0 : this.#buckets.length - this.size;
  }

  /** Replaces an earlier purge of the same issuer, scope and strength. There must be `room`. */
  add({ issuer, seq, body: { target, soft } }: IssuedPurge, ordinal: number): void {
    if (!this.#issuers.includes(issuer)) this.#issuers.push(issuer);
    const kind = 2 * this.#issuers.indexOf(issuer) + Number(soft);
    const [high, low] = [wordAt(target.scope, 0), wordAt(target.scope, 8)];
    const bucket = this.#bucketOf(high, low);
    // Count a repeated scope too, or a generation could take an unlimited number of batches.
    this.size += 1;
    let row = this.#buckets[bucket]!;
    while (row !== 0 && !(this.#kinds[row] === kind && this.#hasScope(row, high, low)))
      row = this.#next[row]!;
    if (row === 0) {
      row = this.size;
      this.#next[row] = this.#buckets[bucket]!;
      this.#buckets[bucket] = row;
      this.#scopes[2 * row] = high;
      this.#scopes[2 * row + 1] = low;
      this.#kinds[row] = kind;
    } else if (this.#seqs[row]! >= seq) return;
    this.#seqs[row] = seq;
    this.#ordinals[row] = Math.max(ordinal, this.#ordinals[row]!);
    this.lastOrdinal = Math.max(this.lastOrdinal, ordinal);
  }

  /** Adds the purges of a scope to `matches`. */
  find(scope: string, matches: PurgeMatch[]): void {
    const high = wordAt(scope, 0);
    const low = wordAt(scope, 8);
    for (let row = this.#buckets[this.#bucketOf(high, low)]!; row !== 0; row = this.#next[row]!) {
      if (!this.#hasScope(row, high, low)) continue;
      const kind = this.#kinds[row]!;
      const issuer = this.#issuers[kind >> 1]!;
      matches.push({ issuer, seq: this.#seqs[row]!, soft: (kind & 1) === 1, ordinal: this.#ordinals[row]! });
    }
  }

  /** Whether purges of a site were found missing after the position `since`. An unknown site may be any. */
  hasGap(site: string | undefined, since: number): boolean {
    for (const { sites, ordinal } of this.gaps)
      if (ordinal > since && (!sites || site === undefined || sites.has(site))) return true;
    return false;
  }

  #hasScope(row: number, high: number, low: number): boolean {
    return this.#scopes[2 * row] === high && this.#scopes[2 * row + 1] === low;
  }

  #bucketOf(high: number, low: number): number {
    const mixed = Math.imul(high ^ this.#salt, 0x85ebca6b);
    const hash = Math.imul(mixed ^ (mixed >>> 15) ^ low, 0xc2b2ae35);
    return ((hash ^ (hash >>> 16)) >>> 1) % this.#buckets.length;
  }
}
