import { hash32, mix32 } from '../../../protocol/core/math/rendezvous.ts';
import { tagOf } from '../../../protocol/core/ports/entries.ts';
import type { Replica } from '../../../protocol/core/replica.ts';

/** Scopes share counters by their hash. A collision only makes a thread ask for its copy again. */
const COUNTERS = 1 << 20;
/** Counts the changes that affect all replicas. */
const GLOBAL = COUNTERS;
/** The counters after it count the changes of single resources. These are too frequent to share the others. */
const RESOURCES = 1 << 18;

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

  constructor(memory = new SharedArrayBuffer((COUNTERS + 1 + RESOURCES) * Uint32Array.BYTES_PER_ELEMENT)) {
    this.memory = memory;
    this.#counts = new Uint32Array(memory);
  }

  /** Invalidates the snapshots that contain `scope`, or all snapshots. */
  increment(scope?: string): void {
    Atomics.add(this.#counts, scope === undefined ? GLOBAL : counterOf(scope), 1);
  }

  /** Invalidates the snapshots of a resource. Its tag is enough. */
  change(key: string): void {
    Atomics.add(this.#counts, counterOfResource(key), 1);
  }

  snapshot(scopes: readonly string[], key?: string): Snapshot {
    const counters = [GLOBAL, ...scopes.map(counterOf)];
    if (key !== undefined) counters.push(counterOfResource(key));
    return { counters, sum: this.#sum(counters) };
  }

  /** Returns a digest of a replica and of the present counts of its purges. Never 0. */
  sealOf({ receivedAt, content }: Pick<Replica, 'receivedAt' | 'content'>, { counters }: Snapshot): number {
    let [digest, sum] = [mix32(receivedAt ^ tagOf(content)), 0];
    for (const counter of counters) {
      digest = mix32(digest ^ counter);
      if (counter <= GLOBAL) sum += Atomics.load(this.#counts, counter);
    }
    // With an addition, no later count can give the same seal.
    return 1 + ((digest + sum) % (2 ** 32 - 1));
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
const counterOfResource = (key: string): number => GLOBAL + 1 + (tagOf(key) % RESOURCES);
