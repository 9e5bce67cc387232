import { hash32, mix32 } from '../../../protocol/core/math/rendezvous.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';

// The counters behind the limits of rules. Each is a bucket of the generic cell rate algorithm (ITU-T I.371): whatever a
// client uses costs time, and the bucket is the moment at which that *debt* will be paid. It is a single number, so all
// threads change it without a lock.
//
// At 10 requests a second, a request costs 100 ms. At 1 MiB/s, a part of 64 KiB costs 62 ms. At 50 GiB a day, 25 GiB cost
// 12 hours, but that debt is paid only at the end of each day.

/** Number of buckets, over all rules. Each takes 28 bytes, and 4 for each thread. */
const SLOTS = 1 << 17;
/** Number of slots that a bucket can have. A new one replaces that whose count ends first. */
const WAYS = 8;
/** Highest debt, ns. It is over 100 days. */
const DEBT_MAX = Number.MAX_SAFE_INTEGER;

/** The buckets of rules, in memory that threads can share. */
export interface BucketTable {
  /** Keeps clients from choosing addresses that displace each other. */
  readonly seed: number;
  readonly names: Int32Array;
  /** The time at which the debt of each bucket will be paid, ns. */
  readonly paidAt: BigInt64Array;
  /** The start of the first period, for a bucket that has periods, ns. */
  readonly openedAt: BigInt64Array;
  /** The end of the last period that has debt, ns. A volume counts until then, although its `paidAt` may have passed. */
  readonly countsUntil: BigInt64Array;
  /** Responses in progress. Each thread writes its own row, which can be cleared if the thread dies. */
  readonly rows: readonly Int32Array[];
}

const words = (): Int32Array => new Int32Array(new SharedArrayBuffer(SLOTS * Int32Array.BYTES_PER_ELEMENT));
const times = (): BigInt64Array =>
  new BigInt64Array(new SharedArrayBuffer(SLOTS * BigInt64Array.BYTES_PER_ELEMENT));

export const bucketTable = (seed: number, threads = 1): BucketTable => ({
  seed,
  names: words(),
  paidAt: times(),
  openedAt: times(),
  countsUntil: times(),
  rows: Array.from({ length: threads }, words),
});

/** A table as one thread uses it. */
export interface SharedBuckets {
  readonly table: BucketTable;
  readonly thread: number;
  /** What to add to the monotonic clock of this thread to get the time of the table, ms. */
  readonly offsetMs: number;
}

/** Counts by name. All costs, debts and waits are ms. */
export class RuleBuckets {
  readonly #clock: Clock;
  #shared: SharedBuckets | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Counts together with other threads from now on. */
  share(shared: SharedBuckets): void {
    this.#shared = shared;
  }

  /** Adds a cost, which may be negative, unless the debt would then exceed `maxMs`. Returns that debt in any case. */
  charge(name: string, costMs: number, maxMs = Number.POSITIVE_INFINITY): number {
    return this.#charge(this.#slotOf(name), this.#now(), costMs, maxMs);
  }

  /** Adds a cost as if `agoMs` earlier, so that it can use time that nothing else has used since. Returns the debt now. */
  chargeLate(name: string, costMs: number, agoMs: number): number {
    const then = this.#now() - BigInt(Math.floor(1e6 * agoMs));
    return this.#charge(this.#slotOf(name), then, costMs, Number.POSITIVE_INFINITY) - agoMs;
  }

  /**
   * Adds a cost to a bucket whose debt falls by `periodMs` at the end of each period. The first one begins with the first
   * cost. Returns the time until the debt is below `periodMs`, or 0.
   */
  chargePeriod(name: string, costMs: number, periodMs: number): number {
    const { paidAt, openedAt, countsUntil } = this.#view.table;
    const [slot, now] = [this.#slotOf(name), this.#now()];
    const elapsed = now - Atomics.load(openedAt, slot);
    let start = now - (elapsed % BigInt(1e6 * periodMs));
    const paid = Atomics.load(paidAt, slot);
    if (paid === 0n || paid <= start) {
      Atomics.store(openedAt, slot, now);
      start = now;
    }
    const share = this.#charge(slot, start, costMs, Number.POSITIVE_INFINITY) / periodMs;
    Atomics.store(countsUntil, slot, start + BigInt(1e6 * periodMs) * BigInt(Math.ceil(share)));
    const periods = Math.floor(share);
    return periods > 0 ? periods * periodMs - Number(now - start) / 1e6 : 0;
  }

  /** Counts a response as in progress, unless `max` others are. Returns the function that ends it; call that once. */
  enter(name: string, max: number): (() => void) | undefined {
    const { table, thread } = this.#view;
    const [own, slot] = [table.rows[thread]!, this.#slotOf(name)];
    const leave = () => void Atomics.sub(own, slot, 1);
    // Count first, so that two threads cannot both take the last place.
    Atomics.add(own, slot, 1);
    if (inProgress(table, slot) <= max) return leave;
    leave();
    return undefined;
  }

  /** Creates the table on first use, because most sites have no limit. */
  get #view(): SharedBuckets {
    this.#shared ??= { table: bucketTable(mix32(this.#clock.now())), thread: 0, offsetMs: 0 };
    return this.#shared;
  }

  #now(): bigint {
    return BigInt(Math.floor(1e6 * (this.#clock.monotonic() + this.#view.offsetMs)));
  }

  #charge(slot: number, now: bigint, costMs: number, maxMs: number): number {
    const { paidAt } = this.#view.table;
    // Round up, so that the parts of a volume never add up to less than the whole.
    const cost = Math.sign(costMs) * Math.ceil(1e6 * Math.abs(costMs));
    for (;;) {
      const before = Atomics.load(paidAt, slot);
      const debt = Math.min(DEBT_MAX, Math.max(0, Number(before - now)) + cost);
      const isLeft = cost === 0 || debt / 1e6 > maxMs;
      if (isLeft || Atomics.compareExchange(paidAt, slot, before, now + BigInt(debt)) === before)
        return debt / 1e6;
    }
  }

  /** Finds the bucket with a name, or makes room for one without debt. */
  #slotOf(name: string): number {
    const { table } = this.#view;
    const { seed, names, paidAt, countsUntil } = table;
    const first = (hash32(name, seed) % (SLOTS / WAYS)) * WAYS;
    const mark = hash32(name, ~seed) | 1;
    for (let slot = first; slot < first + WAYS; slot += 1)
      if (Atomics.load(names, slot) === mark) return slot;
    const worthOf = (slot: number): number =>
      inProgress(table, slot) > 0
        ? Number.POSITIVE_INFINITY
        : Math.max(Number(Atomics.load(paidAt, slot)), Number(Atomics.load(countsUntil, slot)));
    let least = first;
    for (let slot = first + 1; slot < first + WAYS; slot += 1)
      if (worthOf(slot) < worthOf(least)) least = slot;
    if (Atomics.exchange(names, least, mark) !== mark) {
      Atomics.store(paidAt, least, 0n);
      Atomics.store(countsUntil, least, 0n);
    }
    return least;
  }
}

const inProgress = ({ rows }: BucketTable, slot: number): number =>
  rows.reduce((sum, row) => sum + Atomics.load(row, slot), 0);
