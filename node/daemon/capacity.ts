import { performance } from 'node:perf_hooks';
import type { Capacities } from '../../protocol/demand/summary.ts';

/** Share of time that the event loop may be busy before replication begins to yield to clients. */
const BUSY = 0.5;
const MIB = 1 << 20;

/** Returns a function that measures the share of time that the event loop was busy since its previous call. */
export function eventLoopUtilization(): () => number {
  let last = performance.eventLoopUtilization();
  return () => {
    const now = performance.eventLoopUtilization();
    const { utilization } = performance.eventLoopUtilization(now, last);
    last = now;
    return utilization;
  };
}

interface Storage {
  usage(): { readonly diskBytes: number };
}

/** Measures the load and free storage space of this PoP. */
export class Capacity {
  readonly #budgetBytes: number;
  readonly #fillKiBps: number;
  readonly #storage: Storage;
  readonly #utilization: () => number;
  readonly #state: () => Capacities['state'];
  #busy = 0;
  #unread = { sum: 0, samples: 0 };

  constructor(
    options: { budgetBytes: number; bytesPerSecond: number },
    storage: Storage,
    utilization: () => number,
    state: () => Capacities['state'],
  ) {
    this.#budgetBytes = options.budgetBytes;
    this.#fillKiBps = Math.floor(options.bytesPerSecond / 1024);
    this.#storage = storage;
    this.#state = state;
    this.#utilization = utilization;
  }

  /** Updates the moving average of the load. Call it at regular intervals. */
  sample(): void {
    const busy = this.#utilization();
    this.#busy += (busy - this.#busy) / 4;
    this.#unread = { sum: this.#unread.sum + busy, samples: this.#unread.samples + 1 };
  }

  /** Returns the mean of the samples since the previous call. */
  takeBusy(): number {
    const { sum, samples } = this.#unread;
    this.#unread = { sum: 0, samples: 0 };
    return samples > 0 ? sum / samples : this.#busy;
  }

  /** Share of time that this PoP has been busy lately, 0 … 1. */
  get busy(): number {
    return this.#busy;
  }

  /** Share of the replication bandwidth that is left to clients, 0 … 1. */
  get clientShare(): number {
    return Math.max(0, (this.#busy - BUSY) / (1 - BUSY));
  }

  report(): Capacities {
    const { diskBytes } = this.#storage.usage();
    return {
      storageBudgetMiB: Math.floor(this.#budgetBytes / MIB),
      storageFreeMiB: Math.max(0, Math.floor((this.#budgetBytes - diskBytes) / MIB)),
      fillKiBps: this.#fillKiBps,
      load: Math.min(15, Math.floor(this.#busy * 16)),
      state: this.#state(),
    };
  }
}
