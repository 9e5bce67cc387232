import type { BlobHash, ResourceKey, SiteId } from '../../core/ids.ts';
import type { Stamp } from '../../core/replica.ts';

/**
 * Status of a resource at this PoP. `none`: not stored. `speculative`: replicated because another PoP reported a burst.
 * `mirrored`: replicated for another reason, and not requested yet. `client`: requested by a client.
 */
export type ReplicationStatus = 'none' | 'speculative' | 'mirrored' | 'client';

/** The metadata of a resource, stored here or not. */
export interface ResourceMetadata {
  readonly key: ResourceKey | undefined;
  readonly site: SiteId | undefined;
  readonly status: ReplicationStatus;
  /** Demand time at which the replica was received, ms. */
  readonly updatedAt: number | undefined;
  readonly version: Stamp | undefined;
  readonly content: BlobHash | undefined;
  readonly size: number | undefined;
  /** Surrogate keys. */
  readonly labels: readonly string[];
}
