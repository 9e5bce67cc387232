import { hash32, mix32 } from '../../../protocol/core/math/rendezvous.ts';
import { SEAL_MAX, tagOf } from '../../../protocol/core/ports/entries.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import {
  MAX_PREFIX_LENGTH,
  type PurgeTarget,
  purgedLength,
} from '../../../protocol/purge/invalidation/purge.ts';
import { type PurgeHandle, prefixScopes } from '../../../protocol/purge/invalidation/scopes.ts';

// Counts invalidations in shared memory. The main thread increments a counter while it applies a purge, and the other
// threads compare before each hit. So a purge needs no message, and also holds for a thread that is stuck.
//
// A response watches the counters of its URL, its tags, and every prefix of its key. A purge carries only the hash and
// the length of its prefix, and hashing all prefixes of each key would be slow. But a length that the site has never
// purged has nothing to count, so it is left out. After the first purge of `a.example/old/`, threads read the site's
// responses again, and add the counter of their first 14 characters. For `a.example/new/1` that is 0, so its seal holds.
//
// Scopes share counters by their hash. A collision only makes a thread ask the main thread again.

/** A part of the counters. */
interface Table {
  readonly start: number;
  readonly size: number;
}

const after = ({ start, size }: Table, length: number): Table => ({ start: start + size, size: length });

const PREFIXES: Table = { start: 0, size: 1 << 18 };
/** Purges of URLs and tags. */
const SCOPES = after(PREFIXES, 1 << 20);
/** Changes that affect all replicas. */
const GLOBAL = after(SCOPES, 1);
/** Changes of single resources, which end their seals directly. They are too frequent to share the counters of purges. */
const RESOURCES = after(GLOBAL, 1 << 18);
const LONGEST = purgedLength(MAX_PREFIX_LENGTH);
const ROW = 2 + LONGEST;
/** A row for each site: the number of lengths that it has purged, and then a flag for each length. */
const SITES = after(RESOURCES, 1_024 * ROW);

/** The state of a replica's counters at a time when it was valid. */
export interface Snapshot {
  readonly counters: readonly number[];
  readonly sum: number;
}

export class ChangeCounters {
  readonly memory: SharedArrayBuffer;
  readonly #counts: Uint32Array;

  constructor(memory = new SharedArrayBuffer(after(SITES, 0).start * Uint32Array.BYTES_PER_ELEMENT)) {
    this.memory = memory;
    this.#counts = new Uint32Array(memory);
  }

  /** Invalidates the snapshots that a purge matches, or all snapshots. */
  increment(target?: PurgeTarget): void {
    const counts = this.#counts;
    if (target?.kind !== 'prefix') {
      Atomics.add(counts, target ? counterOf(SCOPES, target.scope) : GLOBAL.start, 1);
      return;
    }
    const { site, scope, length } = target;
    const row = rowOf(site);
    if (Atomics.exchange(counts, row + 1 + length, 1) === 0) Atomics.add(counts, row, 1);
    Atomics.add(counts, counterOf(PREFIXES, scope), 1);
  }

  /** Invalidates the snapshots of a resource. Its tag is enough. */
  change(key: string): void {
    Atomics.add(this.#counts, counterOfResource(key), 1);
  }

  snapshot(scopes: readonly string[], key?: string): Snapshot {
    const counters = [GLOBAL.start, ...scopes.map((scope) => counterOf(SCOPES, scope))];
    if (key !== undefined) counters.push(counterOfResource(key));
    return { counters, sum: this.#sum(counters) };
  }

  /** Returns a snapshot of all purges that could match a replica, and of the changes of its resource. */
  snapshotOf(handle: PurgeHandle, key16: string): Snapshot {
    const handles = [handle, ...(handle.aliases ?? [])];
    const named = this.snapshot(
      handles.flatMap(({ scopes }) => scopes),
      key16,
    );
    if (!handle.site) return named;
    const row = rowOf(handle.site.site);
    // Read before the flags. If a length is added in between, the snapshot is then outdated instead of incomplete.
    const lengths = Atomics.load(this.#counts, row);
    const prefixes = lengths > 0 ? handles.flatMap((one) => this.#prefixCounters(one, row)) : [];
    return {
      counters: [...named.counters, row, ...prefixes],
      sum: (named.sum + lengths + this.#sum(prefixes)) >>> 0,
    };
  }

  #prefixCounters(handle: PurgeHandle, row: number): number[] {
    const scopes = [];
    for (let length = Math.min(handle.key.length, LONGEST); length >= 0; length -= 1)
      if (Atomics.load(this.#counts, row + 1 + length)) scopes.push(...prefixScopes(handle, length));
    return scopes.map((scope) => counterOf(PREFIXES, scope));
  }

  /** Returns a digest of a replica and of the present counts of its purges. Never 0. */
  sealOf({ receivedAt, content }: Pick<Replica, 'receivedAt' | 'content'>, { counters }: Snapshot): number {
    let [digest, sum] = [mix32(receivedAt ^ tagOf(content)), 0];
    for (const counter of counters) {
      if (counter >= SCOPES.start) digest = mix32(digest ^ counter);
      if (counter < RESOURCES.start) sum += Atomics.load(this.#counts, counter);
    }
    // Add the counts instead of mixing them in, so that a later purge cannot yield the same seal.
    return 1 + ((digest + sum) % SEAL_MAX);
  }

  isCurrent({ counters, sum }: Snapshot): boolean {
    return this.#sum(counters) === sum;
  }

  #sum(counters: readonly number[]): number {
    let sum = 0;
    for (const counter of counters) sum += Atomics.load(this.#counts, counter);
    return sum >>> 0;
  }
}

const counterOf = ({ start, size }: Table, hash: string): number => start + (hash32(hash) % size);
const counterOfResource = (key: string): number => RESOURCES.start + (tagOf(key) % RESOURCES.size);
const rowOf = (site: string): number => SITES.start + ROW * (hash32(site) % (SITES.size / ROW));
