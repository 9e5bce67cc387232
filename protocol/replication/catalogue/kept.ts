import { addCount } from '../../core/maps.ts';
import { tagOf } from '../../core/ports/entries.ts';
import type { VariantId } from './versions.ts';

/** Shares of the storage budget and of all entries that may be kept. The rest stays a cache, and lets evictions finish. */
const BYTES_SHARE = 0.75;
const ENTRIES_SHARE = 0.5;

/** The replicas that are never evicted. Each has one or more owners, and counts once. Purges still delete them. */
export class KeptReplicas {
  readonly #bytesMax: number;
  readonly #countMax: number;
  readonly #replicas = new Map<VariantId, { size: number; owners: readonly string[] }>();
  readonly #tags = new Map<number, number>();
  readonly #ownedBytes = new Map<string, number>();
  #bytes = 0;

  constructor(budgetBytes: number, entries: number) {
    this.#bytesMax = Math.floor(BYTES_SHARE * budgetBytes);
    this.#countMax = Math.floor(ENTRIES_SHARE * entries);
  }

  /** How much more can be kept. */
  get room(): { readonly bytes: number; readonly replicas: number } {
    return { bytes: this.#bytesMax - this.#bytes, replicas: this.#countMax - this.#replicas.size };
  }

  /** Whether a replica with this tag is kept; see `tagOf`. */
  hasTag(tag: number): boolean {
    return this.#tags.has(tag);
  }

  ownersOf(id: VariantId): readonly string[] {
    return this.#replicas.get(id)?.owners ?? [];
  }

  bytesOf(owner: string): number {
    return this.#ownedBytes.get(owner) ?? 0;
  }

  /** Keeps a replica, or updates its size. Returns false and changes nothing if there is no room. */
  add(owner: string, id: VariantId, size: number): boolean {
    const known = this.#replicas.get(id);
    const { bytes, replicas } = this.room;
    if (size - (known?.size ?? 0) > bytes || (!known && replicas === 0)) return false;
    this.#set(id, size, [...new Set([...(known?.owners ?? []), owner])]);
    return true;
  }

  remove(owner: string, id: VariantId): void {
    const known = this.#replicas.get(id);
    if (!known?.owners.includes(owner)) return;
    const others = known.owners.filter((other) => other !== owner);
    this.#set(id, known.size, others);
  }

  /** Removes all replicas of an owner. */
  clear(owner: string): void {
    if (this.#ownedBytes.has(owner)) for (const id of this.#replicas.keys()) this.remove(owner, id);
    this.#ownedBytes.delete(owner);
  }

  #set(id: VariantId, size: number, owners: readonly string[]): void {
    const known = this.#replicas.get(id);
    if (known) this.#count(id, known.size, known.owners, -1);
    if (owners.length === 0) return void this.#replicas.delete(id);
    this.#replicas.set(id, { size, owners });
    this.#count(id, size, owners, 1);
  }

  #count(id: VariantId, size: number, owners: readonly string[], sign: 1 | -1): void {
    const tag = tagOf(id);
    addCount(this.#tags, tag, sign);
    this.#bytes += sign * size;
    for (const owner of owners) this.#ownedBytes.set(owner, this.bytesOf(owner) + sign * size);
  }
}
