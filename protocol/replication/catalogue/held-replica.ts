import type { BlobHash, Key16, ResourceKey, SiteId } from '../../core/ids.ts';
import type { Provenance, PurgeFence, Replica, ReplicaSource, Stamp, Validity } from '../../core/replica.ts';
import type { SlicePlace } from '../../core/slices.ts';
import type { PurgeHandle } from '../../purge/invalidation/scopes.ts';
import { type VariantId, variantHash, variantId } from './versions.ts';

/** Copies a view of a much larger buffer, which it would keep in memory. Node cuts small buffers from pools of 64 KiB. */
const compact = (bytes: Uint8Array): Uint8Array =>
  bytes.buffer.byteLength > 1.125 * bytes.length ? new Uint8Array(bytes) : bytes;

/** A replica in memory. It caches its validity, so that a look-up usually costs one comparison. */
export class HeldReplica implements Replica {
  readonly key: ResourceKey;
  readonly key16: Key16;
  readonly site: SiteId;
  readonly variant: string;
  readonly status: number;
  readonly headers: Replica['headers'];
  readonly content: BlobHash;
  readonly size: number;
  readonly body: Uint8Array | undefined;
  readonly requestedAt: number;
  readonly receivedAt: number;
  readonly fence: PurgeFence;
  readonly tags: readonly string[];
  readonly version: Stamp;
  readonly provenance: Provenance | undefined;
  readonly configHash: string | undefined;
  readonly clientHeaders: string | undefined;
  readonly source: ReplicaSource;
  readonly group: number;
  readonly rules: number;

  readonly id: VariantId;
  handle: PurgeHandle;
  /** Total length of key, variant, header fields and surrogate keys, which clients and origins can inflate. */
  readonly metadataBytes: number;
  /** Ordinal of the last purge that the replica was checked against. `purged` is the result. */
  checkedAt = -1;
  purged: Validity = 'valid';
  /** Generation of `Trust` that the replica was checked against. The next two are the result. */
  trustGeneration = -1;
  isTrusted = false;
  isSetAside = false;
  /** Whether this PoP has announced that it does not offer the replica until it is revalidated. */
  withdrawn = false;
  /** Whether a newer version with other content is known. */
  outdated = false;
  /** Whether the replica was removed from the catalogue. */
  dropped = false;
  /** `FetchTicket.order` of the last request by which this process has got or confirmed it, or else 0. */
  order = 0;
  /** Number of uses since the replica was loaded into memory. */
  uses = 0;
  /** Belongs to the edge. In a `WeakMap`, the values for all replicas would slow down each garbage collection. */
  parsed: unknown;

  constructor(replica: Replica, handle: PurgeHandle) {
    this.key = replica.key;
    this.key16 = replica.key16;
    this.site = replica.site;
    this.variant = replica.variant;
    this.status = replica.status;
    this.headers = replica.headers;
    this.content = replica.content;
    this.size = replica.size;
    this.body = replica.body && compact(replica.body);
    this.requestedAt = replica.requestedAt;
    this.receivedAt = replica.receivedAt;
    this.fence = replica.fence;
    this.tags = replica.tags;
    this.version = replica.version;
    this.provenance = replica.provenance;
    this.configHash = replica.configHash;
    this.clientHeaders = replica.clientHeaders;
    this.source = replica.source;
    this.group = replica.group;
    this.rules = replica.rules;
    this.id = variantId(replica.key16, variantHash(replica.variant));
    this.handle = handle;
    this.metadataBytes = this.key.length + this.variant.length + (this.clientHeaders?.length ?? 0);
    for (const [name, value] of this.headers) this.metadataBytes += name.length + value.length;
    for (const tag of this.tags) this.metadataBytes += tag.length;
  }

  get slice(): SlicePlace | undefined {
    return this.handle.slice && { ...this.handle.slice, receivedAt: this.receivedAt };
  }
}

/** Returns only the `Replica` fields, without the state that `HeldReplica` adds. */
export function plainReplica(replica: Replica): Replica {
  const { key, key16, site, variant, status, headers, content, size, body, requestedAt, receivedAt } =
    replica;
  const { fence, tags, version, provenance, configHash, clientHeaders, source, group, rules } = replica;
  return {
    key,
    key16,
    site,
    variant,
    status,
    headers,
    content,
    size,
    body,
    requestedAt,
    receivedAt,
    fence,
    tags,
    version,
    provenance,
    configHash,
    clientHeaders,
    source,
    group,
    rules,
  };
}
