import { BoundedMap } from '../core/bounded-map.ts';
import type { Key16, PopId, SiteId } from '../core/ids.ts';
import { hash32, rendezvousWeight } from '../core/math/rendezvous.ts';

// Locations shard a cache. Several PoPs in one data center would otherwise store the same files, and together hold
// little more than one of them. A rendezvous hash, weighted by storage, gives each file one owner among them.
//
// A, B and C share a location, and B owns /a.zip. The first request arrives at A, which fetches the file from the
// origin, serves it and reports it to B (`actors/replication/location-sharder.ts`). B pulls it from A. From then on, A and C get
// the file from B, and keep a second replica only while it is hot or they have room (`second-replicas.ts`).
//
// - Each PoP computes owners from the siblings that it knows. No consensus is needed.
// - When a PoP joins or leaves, only the files that it gains or loses change their owner.
// - Until the owner has a file, the PoP that fetched it retains the file like one of its own.

/** Maximum number of files that a PoP keeps in place of their owners. */
const RETAINED_MAX = 32_768;
const NONE: readonly PopId[] = [];

/** A PoP of a location. */
export interface LocationMember {
  readonly pop: PopId;
  /** Its share of the files is proportional to this. */
  readonly storageMiB: number;
}

/** The PoPs of one location, and which of them owns each file. */
export class Location {
  /** Undefined if this PoP is in no location. */
  readonly name: string | undefined;
  readonly self: LocationMember;
  /** Files that their owner does not have yet, or cannot take. Until then, this PoP keeps them like its own. */
  readonly retained = new BoundedMap<Key16, 'offered' | 'unwanted'>(RETAINED_MAX);
  /** Whether the files of a site are divided with a PoP. */
  divides: (site: SiteId, pop: PopId) => boolean = () => false;
  #siblings: readonly LocationMember[] = [];
  #weights = new Map<PopId, { readonly hash: number; readonly storageMiB: number }>();

  constructor(name: string | undefined, self: LocationMember) {
    this.name = name;
    this.self = self;
  }

  /** The other PoPs that take their share now. */
  get siblings(): readonly LocationMember[] {
    return this.#siblings;
  }

  set siblings(siblings: readonly LocationMember[]) {
    this.#siblings = siblings;
    this.#weights = new Map(
      [this.self, ...siblings].map(({ pop, storageMiB }) => [pop, { hash: hash32(pop), storageMiB }]),
    );
  }

  /** Returns the siblings that take their share of a site; all of them if the site is unknown. */
  siblingsFor(site: SiteId | undefined): readonly PopId[] {
    if (this.#siblings.length === 0) return NONE;
    return this.#siblings.flatMap(({ pop }) => (site === undefined || this.divides(site, pop) ? pop : []));
  }

  /**
   * Returns the owner of a file, and then the PoPs that would replace it. Empty if the site is not divided.
   *
   * @param tag see `tagOf`; the store knows no more of the entries on its disk
   */
  ownersOf(tag: number, site: SiteId | undefined): readonly PopId[] {
    const siblings = this.siblingsFor(site);
    if (siblings.length === 0) return NONE;
    return [this.self.pop, ...siblings]
      .map((pop) => ({ pop, score: this.#scoreOf(tag, pop) }))
      .sort((a, b) => b.score - a.score || (a.pop < b.pop ? -1 : 1))
      .map(({ pop }) => pop);
  }

  /** Returns the owner of a file, unless that is this PoP. */
  otherOwnerOf(tag: number, site: SiteId | undefined): PopId | undefined {
    const [owner] = this.ownersOf(tag, site);
    return owner === this.self.pop ? undefined : owner;
  }

  /** Weighted rendezvous hashing, by the logarithmic method of Schindelhauer and Schomaker (2005). */
  #scoreOf(tag: number, pop: PopId): number {
    const { hash = 0, storageMiB = 0 } = this.#weights.get(pop) ?? {};
    return storageMiB / -Math.log((rendezvousWeight(tag, hash) + 0.5) / 2 ** 32);
  }
}
