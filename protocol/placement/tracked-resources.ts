import type { Key16, PopId, SiteId } from '../core/ids.ts';
import { hash32 } from '../core/math/rendezvous.ts';
import { sizeClassOf } from '../core/math/size-class.ts';
import { type EntrySummary, tagOf } from '../core/ports/entries.ts';
import { isSizeOfHead, STORED_HEAD_BYTES, WHOLE_BYTES_MAX } from '../core/slices.ts';
import { ClusterDemand } from './cluster-demand.ts';
import type { FetchTimes } from './fetch-times.ts';
import { LastRequests } from './last-requests.ts';
import type { Location } from './location.ts';
import type { FetchSource } from './miss-cost.ts';
import { ResourceNumbers } from './resource-numbers.ts';
import { REPLICA_SHARE_MAX, Utility } from './utility.ts';

/** The part of the store that replication and eviction read. */
export interface StoredReplicas {
  readonly budgetBytes: number;
  has(key16: Key16): boolean;
  /** Whether the head of a file is stored, but not all slices of its first `bytes`. */
  lacksSlices?(key16: Key16, bytes: number): boolean;
  /** Whether a soft purge has made the resource stale. */
  isStale?(key16: Key16): boolean;
  random(): EntrySummary | undefined;
}

/** Tells which other PoPs store a resource. */
export interface PeerHoldings {
  holders(key16: Key16): readonly { readonly pop: PopId }[];
  /** By their digests. */
  likelyHolders?(tag: number): readonly PopId[];
}

/** The charter's replication settings for each site. */
export interface SitePolicy {
  /** Whether this PoP is a target for a site. If not, demand at other PoPs causes no replication here. */
  isTarget(site: SiteId): boolean;
  /** See `Site.prefetch`, which also covers co-requested files. */
  prefetches(site: SiteId): boolean;
  /** See `Site.originPrice`. */
  originPriceOf(site: SiteId): number;
  /** The PoPs with which this one divides the files. */
  readonly location?: Location;
}

/** Keeps the size, site and demand of each counted resource. Replication and eviction share this state. */
export class TrackedResources {
  readonly numbers: ResourceNumbers;
  readonly sizes: Float64Array;
  /** For sliced files with a forecast, the bytes from their start that clients read. */
  readonly extents = new Map<number, number>();
  /** Time at which each replica was stored; 0 if unknown. */
  readonly storedAt: Float64Array;
  /** The client network of each resource that was requested here only once; 0 for the others. */
  readonly soleClients: Uint32Array;
  readonly sites: (SiteId | undefined)[] = [];
  readonly cluster: ClusterDemand;
  /** Requests at all PoPs. */
  readonly lastRequests: LastRequests;
  readonly utility: Utility;
  /** Proactive replicas that were ordered and have not arrived. */
  readonly ordered = new Set<Key16>();
  readonly policy: SitePolicy;
  readonly peers: PeerHoldings;
  readonly fetchTimes: FetchTimes;
  readonly stored: StoredReplicas;

  constructor(
    self: PopId,
    stored: StoredReplicas,
    peers: PeerHoldings,
    resources: number,
    policy: SitePolicy,
    fetchTimes: FetchTimes,
  ) {
    this.policy = policy;
    this.stored = stored;
    this.peers = peers;
    this.fetchTimes = fetchTimes;
    this.sizes = new Float64Array(resources);
    this.storedAt = new Float64Array(resources);
    this.soleClients = new Uint32Array(resources);
    this.cluster = new ClusterDemand(resources);
    this.lastRequests = new LastRequests(resources);
    this.numbers = new ResourceNumbers(resources, (resource) => {
      this.cluster.forget(resource);
      this.lastRequests.clear(resource);
      this.utility.forget(resource);
      this.sizes[resource] = 0;
      this.extents.delete(resource);
      this.storedAt[resource] = 0;
      this.soleClients[resource] = 0;
      this.sites[resource] = undefined;
    });
    this.utility = new Utility({
      pop: hash32(self),
      capacity: resources,
      cluster: this.cluster,
      surroundings: {
        isStored: (resource) => this.isStored(resource),
        isPartial: (resource) => {
          const key16 = this.numbers.keyOf(resource);
          return key16 !== undefined && this.isPartial(key16);
        },
        isUnready: (resource) => {
          const key16 = this.numbers.keyOf(resource);
          return key16 !== undefined && !this.ordered.has(key16) && this.isUnready(key16);
        },
        extentOf: (resource) => this.extents.get(resource) ?? 0,
        sizeOf: (resource) => this.sizes[resource] ?? 0,
        nearestPeer: (resource) => this.nearestPeer(resource),
        isKeptElsewhere: (resource) => this.hasOtherOwner(resource),
        nearestOutside: (resource) =>
          this.nearestPeer(resource, policy.location?.siblingsFor(this.sites[resource])),
        originOf: (resource) => this.originOf(this.sites[resource]),
        siteOf: (resource) => hash32(this.sites[resource] ?? ''),
        storage: stored.budgetBytes,
        randomStored: () => this.#randomStored(),
      },
    });
  }

  /** Returns the number of a resource, which is tracked from now on. */
  use(key16: Key16, size: number, site?: SiteId): number {
    const resource = this.numbers.use(key16);
    this.sizes[resource] = Math.max(this.sizes[resource] ?? 0, size);
    if (site !== undefined) this.sites[resource] = site;
    return resource;
  }

  isStored(resource: number): boolean {
    const key16 = this.numbers.keyOf(resource);
    return key16 === undefined || this.ordered.has(key16) || this.stored.has(key16);
  }

  /** Whether the resource is a sliced file that replication could complete. */
  isPartial(key16: Key16): boolean {
    return this.stored.lacksSlices?.(key16, REPLICA_SHARE_MAX * this.stored.budgetBytes) ?? false;
  }

  /** See `Surroundings.isUnready`. */
  isUnready(key16: Key16): boolean {
    const { stored } = this;
    const extent = this.extents.get(this.numbers.find(key16) ?? -1) ?? 0;
    const bytes = Math.min(extent, REPLICA_SHARE_MAX * stored.budgetBytes);
    return stored.isStale?.(key16) || (bytes > 0 && stored.lacksSlices?.(key16, bytes)) || false;
  }

  /** Like `use`, with the size in a forecast. That of a sliced file is its extent, and must not count for its head. */
  useForecast(key16: Key16, size: number, site: SiteId): number {
    const resource = this.use(key16, 0, site);
    const known = this.sizes[resource] ?? 0;
    const isSliced = isSizeOfHead(known) || (known === 0 && size > WHOLE_BYTES_MAX);
    if (isSliced && sizeClassOf(size) > sizeClassOf(STORED_HEAD_BYTES)) this.extents.set(resource, size);
    else this.extents.delete(resource);
    return this.use(key16, isSliced ? STORED_HEAD_BYTES : size);
  }

  hasOtherOwner(resource: number): boolean {
    const { location } = this.policy;
    const key16 = location?.siblings.length ? this.numbers.keyOf(resource) : undefined;
    return key16 !== undefined && location?.otherOwnerOf(tagOf(key16), this.sites[resource]) !== undefined;
  }

  nearestPeer(resource: number, except: readonly PopId[] = []): FetchSource | undefined {
    const key16 = this.numbers.keyOf(resource);
    if (!key16) return undefined;
    const holders = this.peers.holders(key16).map(({ pop }) => pop);
    holders.push(...(this.peers.likelyHolders?.(tagOf(key16)) ?? []));
    return this.fetchTimes.nearest(
      except.length > 0 ? holders.filter((pop) => !except.includes(pop)) : holders,
    );
  }

  originOf(site: SiteId | undefined): FetchSource {
    return this.fetchTimes.origin(site, site === undefined ? 0 : this.policy.originPriceOf(site));
  }

  #randomStored(): number | undefined {
    const entry = this.stored.random();
    return entry && this.numbers.withTag(entry.tag);
  }
}
