import { hash32 } from '../../../protocol/core/math/rendezvous.ts';

/** Scopes share counters by their hash. A collision only makes a thread ask for its copy again. */
const COUNTERS = 1 << 20;
/** Counts the changes that affect all replicas. */
const GLOBAL = COUNTERS;

/** The state of a replica's counters at a time when it was valid. */
export interface Snapshot {
  readonly counters: readonly number[];
  readonly sum: number;
}

/**
 * Counts invalidations in shared memory. The main thread increments a counter while it applies a purge, and the other
 * threads compare before each hit. So a purge needs no message, and also holds for a thread that is stuck.
 */
export class ChangeCounters {
  readonly memory: SharedArrayBuffer;
  readonly #counts: Uint32Array;

  constructor(memory = new SharedArrayBuffer((COUNTERS + 1) * Uint32Array.BYTES_PER_ELEMENT)) {
    this.memory = memory;
    this.#counts = new Uint32Array(memory);
  }

  /** Invalidates the snapshots that contain `scope`, or all snapshots. */
  increment(scope?: string): void {
    Atomics.add(this.#counts, scope === undefined ? GLOBAL : counterOf(scope), 1);
  }

  snapshot(scopes: readonly string[]): Snapshot {
    const counters = [GLOBAL, ...scopes.map(counterOf)];
    return { counters, sum: this.#sum(counters) };
  }

  isCurrent({ counters, sum }: Snapshot): boolean {
    return this.#sum(counters) === sum;
  }

  #sum(counters: readonly number[]): number {
    let sum = 0;
    for (const counter of counters) sum += Atomics.load(this.#counts, counter);
    return sum >>> 0;
  }
}

const counterOf = (scope: string): number => hash32(scope) % COUNTERS;
