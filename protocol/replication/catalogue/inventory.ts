import type { BlobHash, Key16 } from '../../core/ids.ts';
import type { Random } from '../../core/ports/random.ts';
import { EvictableMap } from '../../placement/least-utility.ts';
import type { HeldReplica } from './held-replica.ts';
import type { VariantId } from './versions.ts';

/** Maximum number of variants per resource. If an origin's `Vary` creates more, the oldest is evicted. */
const MAX_VARIANTS = 64;
/** Estimated memory use of a replica without its body and texts, bytes. */
const RECORD_BYTES = 4_096;
/** Replicas compared per eviction. Every miss pays for this, and a poor choice costs only one read from disk. */
const SAMPLE = 3;

const NONE: readonly HeldReplica[] = [];

const memoryOf = ({ body, metadataBytes }: HeldReplica): number =>
  RECORD_BYTES + metadataBytes + (body?.length ?? 0);

/** The replicas that are loaded into memory. */
export class Inventory {
  readonly #replicas = new EvictableMap<VariantId, HeldReplica>();
  /** Variants of each resource, oldest first. */
  readonly #variants = new Map<Key16, readonly HeldReplica[]>();
  readonly #byBlob = new Map<BlobHash, Set<HeldReplica>>();
  #memoryBytes = 0;

  get memoryBytes(): number {
    return this.#memoryBytes;
  }

  get size(): number {
    return this.#replicas.size;
  }

  get(key16: Key16): readonly HeldReplica[] {
    return this.#variants.get(key16) ?? NONE;
  }

  find(id: VariantId): HeldReplica | undefined {
    return this.#replicas.get(id);
  }

  withBlob(content: BlobHash): Iterable<HeldReplica> {
    return this.#byBlob.get(content) ?? NONE;
  }

  *[Symbol.iterator](): Iterator<HeldReplica> {
    for (const variants of this.#variants.values()) yield* variants;
  }

  /** Adds a replica whose variant is not loaded. */
  add(replica: HeldReplica): void {
    this.#replicas.set(replica.id, replica);
    this.#variants.set(replica.key16, [...this.get(replica.key16), replica]);
    this.#memoryBytes += memoryOf(replica);
    if (!replica.body)
      this.#byBlob.getOrInsertComputed(replica.content, () => new Set<HeldReplica>()).add(replica);
  }

  /** Returns the removed replica. */
  remove(id: VariantId): HeldReplica | undefined {
    const replica = this.#replicas.delete(id);
    if (!replica) return undefined;
    const others = this.get(replica.key16).filter((variant) => variant !== replica);
    if (others.length > 0) this.#variants.set(replica.key16, others);
    else this.#variants.delete(replica.key16);
    this.#memoryBytes -= memoryOf(replica);
    const sharing = replica.body ? undefined : this.#byBlob.get(replica.content);
    if (sharing?.delete(replica) && sharing.size === 0) this.#byBlob.delete(replica.content);
    return replica;
  }

  /** Returns the variant to evict before another is added, if the resource has `MAX_VARIANTS`. */
  surplusVariant(key16: Key16): HeldReplica | undefined {
    const variants = this.get(key16);
    return variants.length >= MAX_VARIANTS ? variants[0] : undefined;
  }

  /** See `EvictableMap.displacedBy`. */
  displacedBy(
    utility: number,
    random: Random,
    utilityOf: (replica: HeldReplica) => number,
  ): HeldReplica | undefined {
    return this.#replicas.displacedBy(utility, random, utilityOf, SAMPLE);
  }
}
