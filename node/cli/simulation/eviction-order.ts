import type { Random } from '../../../protocol/core/ports/random.ts';
import { leastUtility } from '../../../protocol/placement/least-utility.ts';

/** Decides which stored resource a PoP evicts. Resources are numbered. */
export interface EvictionOrder {
  stored(resource: number, size: number): void;
  used(resource: number): void;
  /** The next resource to evict; `stored` lists all that are stored. */
  victim(stored: readonly number[]): number | undefined;
  evicted(resource: number): void;
  /** Called if the cache loses all its content. Without this method, each resource is evicted in turn. */
  cleared?(): void;
}

/** A doubly linked list of numbers, each in it at most once. */
export class LinkedNumbers {
  readonly #next: Int32Array;
  readonly #previous: Int32Array;
  /** Sentinel node of the circular list. */
  readonly #end: number;

  constructor(capacity: number) {
    this.#next = new Int32Array(capacity + 1).fill(-1);
    this.#previous = new Int32Array(capacity + 1).fill(-1);
    this.#end = capacity;
    this.#link(capacity, capacity);
  }

  get first(): number | undefined {
    const first = this.#next[this.#end] ?? this.#end;
    return first === this.#end ? undefined : first;
  }

  has(number: number): boolean {
    return this.#next[number] !== -1;
  }

  append(number: number): void {
    this.#link(this.#previous[this.#end] ?? this.#end, number);
    this.#link(number, this.#end);
  }

  delete(number: number): void {
    if (!this.has(number)) return;
    this.#link(this.#previous[number] ?? this.#end, this.#next[number] ?? this.#end);
    this.#next[number] = -1;
  }

  #link(before: number, after: number): void {
    this.#next[before] = after;
    this.#previous[after] = before;
  }
}

/** Evicts the resource that has not been requested for the longest time. */
export class LeastRecentlyUsed implements EvictionOrder {
  readonly #order: LinkedNumbers;

  constructor(resources: number) {
    this.#order = new LinkedNumbers(resources);
  }

  stored(resource: number): void {
    this.#order.append(resource);
  }

  used(resource: number): void {
    this.#order.delete(resource);
    this.#order.append(resource);
  }

  victim(): number | undefined {
    return this.#order.first;
  }

  evicted(resource: number): void {
    this.#order.delete(resource);
  }
}

/**
 * Greedy-Dual-Size-Frequency (Cherkasova 1998): evicts the least requests per byte. `#age` is the value of the last
 * eviction and is added to new values, so that resources which were popular long ago fall behind.
 */
export class GreedyDualSizeFrequency implements EvictionOrder {
  readonly #frequency: Uint32Array;
  readonly #value: Float64Array;
  readonly #sizes: Float64Array;
  readonly #random: Random;
  #age = 0;

  constructor(sizes: Float64Array, random: Random) {
    this.#frequency = new Uint32Array(sizes.length);
    this.#value = new Float64Array(sizes.length);
    this.#sizes = sizes;
    this.#random = random;
  }

  stored(resource: number): void {
    this.#frequency[resource] = 0;
    this.used(resource);
  }

  used(resource: number): void {
    const frequency = (this.#frequency[resource] ?? 0) + 1;
    this.#frequency[resource] = frequency;
    this.#value[resource] = this.#age + frequency / Math.max(1, this.#sizes[resource] ?? 1);
  }

  victim(stored: readonly number[]): number | undefined {
    return leastUtility(stored, this.#random, (resource) => this.#value[resource] ?? 0);
  }

  evicted(resource: number): void {
    this.#age = Math.max(this.#age, this.#value[resource] ?? 0);
  }
}

/**
 * S3-FIFO (Yang et al. 2023): new resources enter a small queue and move to the main one if they are requested there.
 * Resources that return soon after their eviction enter the main queue directly.
 */
export class S3Fifo implements EvictionOrder {
  static readonly #SMALL_SHARE = 0.1;
  static readonly #FREQUENCY_MAX = 3;
  readonly #small: Segment;
  readonly #main: Segment;
  readonly #ghosts: Segment;
  readonly #frequency: Uint8Array;
  readonly #smallMax: number;

  constructor(sizes: Float64Array, storage: number) {
    this.#small = new Segment(sizes);
    this.#main = new Segment(sizes);
    this.#ghosts = new Segment(sizes);
    this.#frequency = new Uint8Array(sizes.length);
    this.#smallMax = storage * S3Fifo.#SMALL_SHARE;
  }

  stored(resource: number): void {
    this.#frequency[resource] = 0;
    if (this.#ghosts.has(resource)) {
      this.#ghosts.delete(resource);
      this.#main.append(resource);
    } else {
      this.#small.append(resource);
    }
  }

  used(resource: number): void {
    this.#frequency[resource] = Math.min(S3Fifo.#FREQUENCY_MAX, (this.#frequency[resource] ?? 0) + 1);
  }

  victim(): number | undefined {
    for (;;) {
      const small = this.#small.first;
      const main = this.#main.first;
      if (small !== undefined && (this.#small.bytes > this.#smallMax || main === undefined)) {
        if ((this.#frequency[small] ?? 0) <= 1) return small;
        this.#small.delete(small);
        this.#frequency[small] = 0;
        this.#main.append(small);
      } else {
        if (main === undefined || this.#frequency[main] === 0) return main;
        this.#frequency[main] = (this.#frequency[main] ?? 1) - 1;
        this.#main.delete(main);
        this.#main.append(main);
      }
    }
  }

  evicted(resource: number): void {
    if (this.#main.has(resource)) {
      this.#main.delete(resource);
      return;
    }
    this.#small.delete(resource);
    this.#ghosts.append(resource);
    while (this.#ghosts.size > Math.max(1, this.#main.size)) {
      this.#ghosts.delete(this.#ghosts.first ?? resource);
    }
  }
}

/**
 * W-TinyLFU (Einziger et al. 2017): new resources enter a small window. A resource that leaves it is kept only if it
 * was requested more often than the oldest one of the main area. Counts halve periodically, so old popularity fades.
 */
export class WindowTinyLfu implements EvictionOrder {
  static readonly #WINDOW_SHARE = 0.01;
  static readonly #PROTECTED_SHARE = 0.8;
  /** Requests per stored resource after which all counts halve. */
  static readonly #REQUESTS_PER_HALVING = 10;
  static readonly #COUNT_MAX = 15;
  readonly #window: Segment;
  readonly #probation: Segment;
  readonly #protected: Segment;
  readonly #frequency: Uint8Array;
  readonly #storage: number;
  /** The resource that left the window last. */
  #candidate: number | undefined;
  #requests = 0;

  constructor(sizes: Float64Array, storage: number) {
    this.#window = new Segment(sizes);
    this.#probation = new Segment(sizes);
    this.#protected = new Segment(sizes);
    this.#frequency = new Uint8Array(sizes.length);
    this.#storage = storage;
  }

  stored(resource: number): void {
    this.#count(resource);
    this.#window.append(resource);
    this.#shrink(this.#window, WindowTinyLfu.#WINDOW_SHARE, (oldest) => {
      this.#candidate = oldest;
    });
  }

  used(resource: number): void {
    this.#count(resource);
    if (this.#window.has(resource)) {
      this.#window.delete(resource);
      this.#window.append(resource);
      return;
    }
    this.#probation.delete(resource);
    this.#protected.delete(resource);
    this.#protected.append(resource);
    this.#shrink(this.#protected, WindowTinyLfu.#PROTECTED_SHARE);
  }

  victim(): number | undefined {
    const oldest = this.#probation.first ?? this.#protected.first ?? this.#window.first;
    const candidate = this.#candidate;
    if (candidate === undefined || oldest === undefined || !this.#probation.has(candidate)) return oldest;
    return (this.#frequency[candidate] ?? 0) > (this.#frequency[oldest] ?? 0) ? oldest : candidate;
  }

  evicted(resource: number): void {
    for (const segment of [this.#window, this.#probation, this.#protected]) segment.delete(resource);
  }

  /** Moves the oldest resources of a segment to probation until it fits its share of the storage. */
  #shrink(segment: Segment, share: number, moved: (resource: number) => void = () => undefined): void {
    while (segment.bytes > this.#storage * share) {
      const oldest = segment.first;
      if (oldest === undefined) return;
      segment.delete(oldest);
      this.#probation.append(oldest);
      moved(oldest);
    }
  }

  #count(resource: number): void {
    this.#frequency[resource] = Math.min(WindowTinyLfu.#COUNT_MAX, (this.#frequency[resource] ?? 0) + 1);
    this.#requests += 1;
    const stored = this.#window.size + this.#probation.size + this.#protected.size;
    if (this.#requests < WindowTinyLfu.#REQUESTS_PER_HALVING * Math.max(1_000, stored)) return;
    this.#requests = 0;
    for (let i = 0; i < this.#frequency.length; i += 1) this.#frequency[i] = (this.#frequency[i] ?? 0) >> 1;
  }
}

/** A list of resources that tracks their number and total bytes. */
class Segment extends LinkedNumbers {
  readonly #sizes: Float64Array;
  bytes = 0;
  size = 0;

  constructor(sizes: Float64Array) {
    super(sizes.length);
    this.#sizes = sizes;
  }

  override append(resource: number): void {
    super.append(resource);
    this.bytes += this.#sizes[resource] ?? 0;
    this.size += 1;
  }

  override delete(resource: number): void {
    if (!this.has(resource)) return;
    super.delete(resource);
    this.bytes -= this.#sizes[resource] ?? 0;
    this.size -= 1;
  }
}
