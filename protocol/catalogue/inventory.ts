import type { BlobHash, Key16 } from '../ids.ts';
import { leastWorth } from '../placement/least-worth.ts';
import type { Random } from '../ports/random.ts';
import type { HeldReplica } from './held-replica.ts';
import { key16OfVariant, type VariantId } from './versions.ts';

/** Maximum number of variants per resource. If an origin's `Vary` creates more, the oldest is evicted. */
const MAX_VARIANTS = 64;
/** Estimated memory use of a replica without its body, bytes. */
const RECORD_BYTES = 4_096;

const NONE: readonly HeldReplica[] = [];

/** Returns the worth of a replica. The least valuable replicas are evicted first. */
export type WorthOf = (replica: HeldReplica) => number;

/** The replicas in memory: all that have a blob, and the most valuable of those with an inline body. */
export class Inventory {
  readonly #replicas = new Map<Key16, HeldReplica[]>();
  /** Number of replicas that refer to each blob. */
  readonly #references = new Map<BlobHash, number>();
  /** Replicas in no particular order, for random samples. */
  readonly #withBlob: HeldReplica[] = [];
  readonly #withBody: HeldReplica[] = [];
  readonly #random: Random;
  #blobBytes = 0;
  #memoryBytes = 0;

  constructor(random: Random) {
    this.#random = random;
  }

  /** Bytes of the distinct blobs. */
  get blobBytes(): number {
    return this.#blobBytes;
  }

  /** Bytes in memory of the replicas that are stored with their bodies. */
  get memoryBytes(): number {
    return this.#memoryBytes;
  }

  get size(): number {
    return this.#withBlob.length + this.#withBody.length;
  }

  get(key16: Key16): readonly HeldReplica[] {
    return this.#replicas.get(key16) ?? NONE;
  }

  find(id: VariantId): HeldReplica | undefined {
    const variants = this.#replicas.get(key16OfVariant(id));
    if (!variants) return undefined;
    for (const replica of variants) if (replica.id === id) return replica;
    return undefined;
  }

  *[Symbol.iterator](): Iterator<HeldReplica> {
    for (const variants of this.#replicas.values()) yield* [...variants];
  }

  /** Returns the number of replicas that refer to a blob. */
  references(content: BlobHash): number {
    return this.#references.get(content) ?? 0;
  }

  add(replica: HeldReplica): void {
    const variants = this.#replicas.get(replica.key16);
    if (variants) variants.push(replica);
    else this.#replicas.set(replica.key16, [replica]);
    const list = this.#listOf(replica);
    replica.place = list.length;
    list.push(replica);
    if (replica.body) {
      this.#memoryBytes += replica.body.length + RECORD_BYTES;
      return;
    }
    const references = this.references(replica.content);
    this.#references.set(replica.content, references + 1);
    if (references === 0) this.#blobBytes += replica.size;
  }

  /** Removes a replica. Returns true if that leaves its blob unused. */
  remove(replica: HeldReplica): boolean {
    const variants = this.#replicas.get(replica.key16) ?? [];
    const at = variants.indexOf(replica);
    if (at < 0) return false;
    variants.splice(at, 1);
    if (variants.length === 0) this.#replicas.delete(replica.key16);
    const list = this.#listOf(replica);
    const last = list.pop();
    if (last && last !== replica) {
      list[replica.place] = last;
      last.place = replica.place;
    }
    if (replica.body) {
      this.#memoryBytes -= replica.body.length + RECORD_BYTES;
      return false;
    }
    const references = this.references(replica.content) - 1;
    if (references > 0) {
      this.#references.set(replica.content, references);
      return false;
    }
    this.#references.delete(replica.content);
    this.#blobBytes -= replica.size;
    return true;
  }

  /** Returns the variant to evict before another is added, if the resource has `MAX_VARIANTS`. */
  surplusVariant(key16: Key16): HeldReplica | undefined {
    const variants = this.get(key16);
    return variants.length >= MAX_VARIANTS ? variants[0] : undefined;
  }

  /** The replica that is worth least in a random sample of those with a blob, or of those with a body. */
  leastWorth(kind: 'blob' | 'body', worthOf: WorthOf): HeldReplica | undefined {
    return leastWorth(kind === 'blob' ? this.#withBlob : this.#withBody, this.#random, worthOf);
  }

  #listOf({ body }: HeldReplica): HeldReplica[] {
    return body ? this.#withBody : this.#withBlob;
  }
}
