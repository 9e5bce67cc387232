import type { EvictionOrder } from './eviction-order.ts';

/** The cache of one PoP, or of a shield. Times are in seconds. */
export class SimulatedCache {
  /** Stored resources in no particular order. */
  readonly stored: number[] = [];
  readonly order: EvictionOrder;
  /** Replicas that were ordered and have not arrived. They take no storage yet. */
  readonly ordered = new Set<number>();
  readonly #places: Int32Array;
  readonly #readyAt: Float64Array;
  /** Only allocated if responses expire. */
  #expiresAt: Float64Array | undefined;
  readonly #sizes: Float64Array;
  readonly #budget: number;
  #bytes = 0;

  constructor(sizes: Float64Array, budget: number, order: EvictionOrder) {
    this.order = order;
    this.#places = new Int32Array(sizes.length).fill(-1);
    this.#readyAt = new Float64Array(sizes.length);
    this.#sizes = sizes;
    this.#budget = budget;
  }

  /** Whether the resource has its place in the storage. Its last byte may still be on the way. */
  has(resource: number): boolean {
    return this.#places[resource] !== -1;
  }

  /** Returns when the last fetch of the resource ends. */
  readyAt(resource: number): number {
    return this.#readyAt[resource] ?? 0;
  }

  expiresAt(resource: number): number {
    return this.#expiresAt?.[resource] ?? Number.POSITIVE_INFINITY;
  }

  /** Records a fetch or a revalidation that has started. */
  expect(resource: number, readyAt: number, expiresAt: number): void {
    this.#readyAt[resource] = readyAt;
    if (Number.isFinite(expiresAt))
      this.#expiresAt ??= new Float64Array(this.#sizes.length).fill(Number.POSITIVE_INFINITY);
    if (this.#expiresAt) this.#expiresAt[resource] = expiresAt;
  }

  store(resource: number): void {
    const size = this.#sizes[resource] ?? 0;
    if (size > this.#budget || this.has(resource)) return;
    this.#places[resource] = this.stored.length;
    this.stored.push(resource);
    this.#bytes += size;
    this.order.stored(resource, size);
    this.#shrinkTo(this.#budget);
  }

  /** Removes all resources, also those that are on their way. */
  clear(): void {
    this.ordered.clear();
    this.#readyAt.fill(0);
    if (this.order.cleared) this.order.cleared();
    else this.#shrinkTo(0);
    for (const resource of this.stored.splice(0)) this.#places[resource] = -1;
    this.#bytes = 0;
  }

  #shrinkTo(bytes: number): void {
    while (this.#bytes > bytes) {
      const victim = this.order.victim(this.stored);
      if (victim === undefined) return;
      this.#evict(victim);
    }
  }

  #evict(resource: number): void {
    const place = this.#places[resource] ?? 0;
    const last = this.stored.pop() ?? resource;
    if (last !== resource) {
      this.stored[place] = last;
      this.#places[last] = place;
    }
    this.#places[resource] = -1;
    this.#bytes -= this.#sizes[resource] ?? 0;
    this.order.evicted(resource);
  }
}
