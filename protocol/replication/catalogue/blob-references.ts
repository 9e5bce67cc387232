import type { BlobHash, Key16, SiteId } from '../../core/ids.ts';
import type { Random } from '../../core/ports/random.ts';
import type { SlicePlace } from '../../core/slices.ts';
import { EvictableMap, leastUtility } from '../../placement/least-utility.ts';
import type { VariantId } from './versions.ts';

/** The part of a large replica that always stays in memory. Its URL and header fields are read from disk on demand. */
export interface BlobReference {
  readonly id: VariantId;
  readonly key16: Key16;
  readonly content: BlobHash;
  readonly size: number;
  readonly metadataBytes: number;
  readonly slice: SlicePlace | undefined;
}

/** Tracks which replicas use which blobs. Replicas with equal bodies share a blob. */
export class BlobReferences {
  readonly #references = new EvictableMap<VariantId, BlobReference>();
  /** For each blob, the number of references and the resource of the newest one. */
  readonly #blobs = new Map<BlobHash, { count: number; readonly key16: Key16; readonly site: SiteId }>();
  #blobBytes = 0;
  #metadataBytes = 0;

  get size(): number {
    return this.#references.size;
  }

  /** Total size of the distinct blobs. */
  get blobBytes(): number {
    return this.#blobBytes;
  }

  get metadataBytes(): number {
    return this.#metadataBytes;
  }

  get(id: VariantId): BlobReference | undefined {
    return this.#references.get(id);
  }

  count(content: BlobHash): number {
    return this.#blobs.get(content)?.count ?? 0;
  }

  /** Returns the resource for which a blob was stored last. */
  resourceOf(content: BlobHash): Key16 | undefined {
    return this.#blobs.get(content)?.key16;
  }

  siteOf(content: BlobHash): SiteId | undefined {
    return this.#blobs.get(content)?.site;
  }

  /** Returns all references to a blob. Searches every reference. */
  to(content: BlobHash): BlobReference[] {
    return this.#references.values().filter((reference) => reference.content === content);
  }

  /** Adds the reference of a replica, unless its variant already has one. */
  add({
    id,
    key16,
    content,
    size,
    metadataBytes,
    slice,
    site,
  }: BlobReference & { readonly site: SiteId }): void {
    if (this.get(id)) return;
    this.#references.set(id, { id, key16, content, size, metadataBytes, slice });
    this.#metadataBytes += metadataBytes;
    const count = this.count(content) + 1;
    this.#blobs.set(content, { count, key16, site });
    if (count === 1) this.#blobBytes += size;
  }

  /** Removes the reference of a variant. Returns its blob if no other replica uses it. */
  remove(id: VariantId): BlobHash | undefined {
    const reference = this.#references.delete(id);
    const blob = reference && this.#blobs.get(reference.content);
    if (!reference || !blob) return undefined;
    this.#metadataBytes -= reference.metadataBytes;
    blob.count -= 1;
    if (blob.count > 0) return undefined;
    this.#blobs.delete(reference.content);
    this.#blobBytes -= reference.size;
    return reference.content;
  }

  /** Never returns a reference that `isKept`. Searches all references if the sample has no other. */
  leastUtility(
    random: Random,
    utilityOf: (reference: BlobReference) => number,
    isKept: (reference: BlobReference) => boolean,
  ): BlobReference | undefined {
    const least = this.#references.leastUtility(random, (one) =>
      isKept(one) ? Number.POSITIVE_INFINITY : utilityOf(one),
    );
    if (!least || !isKept(least)) return least;
    const others = this.#references.values().filter((one) => !isKept(one));
    return leastUtility(others, random, utilityOf);
  }
}
