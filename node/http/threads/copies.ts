import { LRUCache } from 'lru-cache';
import { BoundedMap } from '../../../protocol/bounded-map.ts';
import type { Site } from '../../../protocol/charter/charter.ts';
import type { Key16, SiteId } from '../../../protocol/ids.ts';
import type { Replica, Validity } from '../../../protocol/replica.ts';
import type { Coding } from '../semantics/codings.ts';
import type { ChangeCounters, Snapshot } from './change-counters.ts';

/** Maximum number of host names. A site with a wildcard has any number of them. */
const NAMES_MAX = 16_384;
/** Approximate memory of a copy without its body and headers, bytes. */
const OVERHEAD_BYTES = 3_072;
const NONE: readonly Replica[] = [];

/** A replica that a thread may serve while its snapshot is current. */
export interface Copy {
  /** Has its `body`, unless only its compressed forms are small enough. */
  readonly replica: Replica;
  readonly encoded: Partial<Record<Coding, Uint8Array>>;
  readonly snapshot: Snapshot;
  readonly hostName: string;
  /** Absent if the thread already has this version of the site. */
  readonly site: Site | undefined;
}

/**
 * The popular replicas that a thread serves itself, with their sites. An outdated site does no harm: a new charter
 * invalidates all copies, and each later copy updates the site of its host name.
 */
export class Copies {
  readonly #changes: ChangeCounters;
  readonly #variants: LRUCache<Key16, readonly Replica[]>;
  readonly #snapshots = new WeakMap<Replica, Snapshot>();
  readonly #encoded = new WeakMap<Replica, Copy['encoded']>();
  readonly #sitesById = new Map<SiteId, Site>();
  readonly #sitesByName = new BoundedMap<string, Site | undefined>(NAMES_MAX);

  constructor(maxBytes: number, changes: ChangeCounters) {
    this.#changes = changes;
    this.#variants = new LRUCache({
      maxSize: maxBytes,
      sizeCalculation: (replicas) =>
        replicas.reduce((sum, replica) => sum + sizeOf(replica, this.#encoded.get(replica)), 0),
    });
  }

  add({ replica, encoded, snapshot, hostName, site }: Copy): void {
    if (site) this.#sitesById.set(site.id, site);
    this.#sitesByName.set(hostName, this.#sitesById.get(replica.site));
    const others = this.get(replica.key16).filter(
      (other) => other.variant !== replica.variant && this.validity(other) === 'valid',
    );
    this.#snapshots.set(replica, snapshot);
    this.#encoded.set(replica, encoded);
    this.#variants.set(replica.key16, [...others, replica]);
  }

  siteOf(hostName: string): Site | undefined {
    return this.#sitesByName.get(hostName);
  }

  get(key16: Key16): readonly Replica[] {
    return this.#variants.get(key16) ?? NONE;
  }

  readonly encoded = (replica: Replica, coding: Coding): Uint8Array | undefined =>
    this.#encoded.get(replica)?.[coding];

  validity(replica: Replica): Validity {
    const snapshot = this.#snapshots.get(replica);
    return snapshot && this.#changes.isCurrent(snapshot) ? 'valid' : 'gone';
  }

  delete(key16: Key16): void {
    this.#variants.delete(key16);
  }
}

const sizeOf = ({ key, variant, body, headers }: Replica, encoded: Copy['encoded'] = {}): number =>
  [key, variant, body ?? '', ...headers.flat(), ...Object.values(encoded)].reduce(
    (sum, { length }) => sum + length,
    OVERHEAD_BYTES,
  );
