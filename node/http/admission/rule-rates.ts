import type { RuleRate } from '../../../protocol/cluster/charter/rate.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';
import { hash32, mix32 } from '../../../protocol/core/math/rendezvous.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Limiter } from '../../../protocol/sites/actions.ts';
import { senderAddress } from '../../platform/address.ts';
import type { Client } from './client.ts';

/** Number of clients that are counted at once, over all rules. Each takes 12 bytes. */
const SLOTS = 1 << 17;
/** Number of slots that a client can have. A new one replaces the client that is nearest to a full bucket. */
const WAYS = 8;

/** The buckets of rules, in memory that threads can share. */
export interface RateTable {
  /** Keeps clients from choosing addresses that displace each other. */
  readonly seed: number;
  readonly names: Int32Array;
  /** The time at which each bucket will be full, ns. */
  readonly fullAt: BigInt64Array;
}

export const rateTable = (seed: number): RateTable => ({
  seed,
  names: new Int32Array(new SharedArrayBuffer(SLOTS * Int32Array.BYTES_PER_ELEMENT)),
  fullAt: new BigInt64Array(new SharedArrayBuffer(SLOTS * BigInt64Array.BYTES_PER_ELEMENT)),
});

/** A table, and what to add to the monotonic clock of this thread to get its time, ms. */
export interface SharedRates {
  readonly table: RateTable;
  readonly offsetMs: number;
}

/** The claim of a request on the rate of a rule. Whoever serves the request takes it, so it counts in one thread. */
export interface RateTicket {
  readonly limiter: Limiter;
  /** Counts the request, once. Returns the time until it would be within the rate, ms, or 0 if it is counted. */
  take(): number;
  /** Undoes `take`, because another thread will serve the request. */
  release(): void;
}

/** Counts requests against the setting `rate`, with the generic cell rate algorithm (ITU-T I.371). */
export class RuleRates {
  readonly #clock: Clock;
  readonly #addresses = new WeakMap<Client, string>();
  /** Created on first use, because most sites have no such rule. */
  #shared: SharedRates | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Counts together with other threads from now on. */
  share(shared: SharedRates): void {
    this.#shared = shared;
  }

  ticketFor(site: SiteId, limiter: Limiter, client: Client): RateTicket {
    const { rule, rate } = limiter;
    // A changed rate starts with full buckets. The debts of a slower one could last for a day.
    const name = `${this.#nameOf(client, rate.by)} ${site} ${rule.name} ${rate.periodMs / rate.requests}`;
    let isTaken = false;
    return {
      limiter,
      take: () => {
        const waitMs = isTaken ? 0 : this.#count(name, rate, 1);
        isTaken = waitMs === 0;
        return waitMs;
      },
      release: () => {
        if (isTaken) this.#count(name, rate, -1);
        isTaken = false;
      },
    };
  }

  #nameOf(client: Client, by: RuleRate['by']): string {
    if (by !== 'client') return by === 'network' ? client.prefixHash : '';
    // An IPv6 client can use any address of its /64.
    const address = this.#addresses.get(client) ?? senderAddress(client.address).subarray(0, 8).join('.');
    this.#addresses.set(client, address);
    return address;
  }

  /** Returns the time to wait, ms, and counts nothing, if the bucket is empty. */
  #count(name: string, { requests, periodMs, burst }: RuleRate, change: 1 | -1): number {
    this.#shared ??= { table: rateTable(mix32(this.#clock.now())), offsetMs: 0 };
    const { table, offsetMs } = this.#shared;
    const now = BigInt(Math.floor(1e6 * (this.#clock.monotonic() + offsetMs)));
    const interval = Math.round((1e6 * periodMs) / requests);
    const slot = slotOf(table, name);
    for (;;) {
      const fullAt = Atomics.load(table.fullAt, slot);
      const debt = Math.max(0, Number(fullAt - now)) + change * interval;
      if (change > 0 && debt > burst * interval) return (debt - burst * interval) / 1e6;
      if (Atomics.compareExchange(table.fullAt, slot, fullAt, now + BigInt(debt)) === fullAt) return 0;
    }
  }
}

/** Finds the bucket with a name, or makes room for a full one. */
function slotOf({ seed, names, fullAt }: RateTable, name: string): number {
  const first = (hash32(name, seed) % (SLOTS / WAYS)) * WAYS;
  const mark = hash32(name, ~seed) | 1;
  for (let slot = first; slot < first + WAYS; slot += 1) if (Atomics.load(names, slot) === mark) return slot;
  let least = first;
  for (let slot = first + 1; slot < first + WAYS; slot += 1)
    if (Atomics.load(fullAt, slot) < Atomics.load(fullAt, least)) least = slot;
  if (Atomics.exchange(names, least, mark) !== mark) Atomics.store(fullAt, least, 0n);
  return least;
}
