import { randomInt } from 'node:crypto';
import { hash32 } from '../../../protocol/core/math/rendezvous.ts';
import type { SharedCounts } from '../../platform/shared-counts.ts';

/** Clients share counters by their hash. */
const COUNTERS = 1 << 16;
const TOTAL = COUNTERS;

/** Open connections or requests in shared memory. Each thread writes its own row, which can be cleared if the thread dies. */
export interface ConnectionTable {
  readonly rows: readonly Int32Array[];
  /** Keeps an attacker from choosing a network that shares the counter of another one. */
  readonly seed: number;
}

export const connectionTable = (threads: number): ConnectionTable => ({
  rows: Array.from(
    { length: threads },
    () => new Int32Array(new SharedArrayBuffer((COUNTERS + 1) * Int32Array.BYTES_PER_ELEMENT)),
  ),
  seed: randomInt(2 ** 32),
});

/** Returns the number of connections of each thread. */
export const totalsOf = ({ rows }: ConnectionTable): number[] => rows.map((row) => Atomics.load(row, TOTAL));

/** Returns the table as the thread with this number uses it. */
export function countsOf({ rows, seed }: ConnectionTable, thread: number): SharedCounts {
  const own = rows[thread];
  if (!own) throw new RangeError(`the table has no row for thread ${thread}`);
  const others = rows.toSpliced(thread, 1);
  const counterOf = (client: string) => hash32(client, seed) % COUNTERS;
  return {
    add(client, connections) {
      Atomics.add(own, counterOf(client), connections);
      Atomics.add(own, TOTAL, connections);
    },
    elsewhere(client) {
      const counter = client === undefined ? TOTAL : counterOf(client);
      return others.reduce((sum, row) => sum + Atomics.load(row, counter), 0);
    },
  };
}
