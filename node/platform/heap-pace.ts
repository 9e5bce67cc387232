/** How far the heaps may grow between two collections. */
export interface HeapRoom {
  /** Growth of a heap beyond its live size. On a large machine, V8 would allow 300 %. */
  readonly percent: number;
  /** Size from which the young generation no longer grows. On a large machine, V8 would take 128 MiB. */
  readonly youngBytes: number;
  /** Whether other threads help to collect it. For a small one, waking them costs more than they save. */
  readonly isParallel: boolean;
}

const MIB = 1024 * 1024;
const QUIET: HeapRoom = { percent: 30, youngBytes: 12 * MIB, isParallel: false };
/**
 * With the room of a quiet PoP, one that is busy with misses spends a fifth of its time on collections. The growth also
 * counts the bodies in memory and the preallocated tables, which together are larger than the heap. So twice this room
 * would cost about 50 MiB, and save less than a tenth of the time.
 */
const BUSY: HeapRoom = { percent: 50, youngBytes: 24 * MIB, isParallel: true };
/** A PoP is busy after two full collections within this time, or two of the young generation, real ms. */
const BETWEEN_MS = { full: 3_000, young: 200 };
/** Time for which it then stays so, real ms. */
const BUSY_MS = 60_000;
/** Maximum shares of the memory limit: for the young generation, and for a process whose heaps get more room. */
const SHARES = { young: 1 / 32, resident: 1 / 4 };

/** Spends memory on fewer collections while these are frequent and memory is plentiful. */
export class HeapPace {
  readonly #totalBytes: number;
  readonly #collectedAt = { full: Number.NEGATIVE_INFINITY, young: Number.NEGATIVE_INFINITY };
  #busyUntil = 0;

  constructor(totalBytes: number) {
    this.#totalBytes = totalBytes;
  }

  /** Counts a collection that V8 has started because a generation was full. Times are monotonic ms. */
  collected(kind: 'full' | 'young', now: number): void {
    if (now < this.#collectedAt[kind] + BETWEEN_MS[kind]) this.#busyUntil = now + BUSY_MS;
    this.#collectedAt[kind] = now;
  }

  room(now: number, residentBytes: () => number): HeapRoom {
    const isBusy = now < this.#busyUntil && residentBytes() < SHARES.resident * this.#totalBytes;
    const room = isBusy ? BUSY : QUIET;
    return { ...room, youngBytes: Math.min(room.youngBytes, SHARES.young * this.#totalBytes) };
  }
}
