import type { Machine } from '../../../node/platform/machine.ts';
import { type Memory, MemoryMonitor } from '../../../node/platform/memory.ts';
import { OpenFiles } from '../../../node/platform/open-files.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { NO_LAG } from '../../support/memory.ts';

/** An amount of memory and of open files. */
export interface Use {
  bytes: number;
  files: number;
}

/** What a PoP takes without any client or cache. */
export const BASE: Readonly<Use> = { bytes: 192 * 2 ** 20, files: 64 };

/**
 * The machine of a simulated PoP. It only supplies measurements: levels, reserves and gates are the product's. By
 * default, nothing runs out.
 */
export class VirtualMachine {
  /** Memory of the machine, which applies unless `memory.total` is set. Read at each start, like `filesLimit`. */
  totalBytes = 16 * 2 ** 30;
  filesLimit = 2 ** 20;
  /** Use without a simulated cause. A scenario may change it at any time, and it outlasts a restart. */
  readonly ballast: Use = { bytes: 0, files: 0 };
  /** Length of a turn of the event loop, ms. It delays only work that yields, and no timer. */
  turnMs = 0;
  /** Share of time that the event loop is busy, 0 … 1, which peers, DNS and replication consider. */
  utilization = 0.1;
  #held: Use = { bytes: 0, files: 0 };
  #countedBytes = () => 0;
  #memory: Memory | undefined;

  /** What the callers of `hold` have not released. */
  get held(): Readonly<Use> {
    return this.#held;
  }

  get residentBytes(): number {
    return BASE.bytes + this.#countedBytes() + this.#held.bytes + this.ballast.bytes;
  }

  get openFiles(): number {
    return BASE.files + this.#held.files + this.ballast.files;
  }

  /** The product's view of the memory since the last start. It follows `residentBytes` with its next measurement. */
  get memory(): Memory {
    return this.#memory!;
  }

  /** Takes memory and files until the PoP starts again, or until the first call of the returned function. */
  hold({ bytes = 0, files = 0 }: Partial<Use>): () => void {
    const held = this.#held;
    let isHeld = true;
    held.bytes += bytes;
    held.files += files;
    return () => {
      if (!isHeld) return;
      isHeld = false;
      held.bytes -= bytes;
      held.files -= files;
    };
  }

  /** Starts a process. `countedBytes` returns the memory of its caches and queues. */
  boot(
    totalBytes: number | undefined,
    world: Pick<World, 'clock' | 'metrics'>,
    countedBytes: () => number,
  ): Machine & { utilization(): number } {
    const { clock, metrics } = world;
    const nothing = () => undefined;
    this.#held = { bytes: 0, files: 0 };
    this.#countedBytes = countedBytes;
    this.#memory = new MemoryMonitor(totalBytes, world, {
      machineBytes: () => this.totalBytes,
      measure: () => ({ resident: this.residentBytes, heap: 0, heapMax: Number.POSITIVE_INFINITY }),
      freeIdle: nothing,
      collectGarbage: nothing,
      trim: nothing,
      holdReads: () => nothing,
    });
    // All who yield during a turn resume together at its end.
    let turn: Promise<void> | undefined;
    const endTurn = () => {
      turn = undefined;
    };
    return {
      memory: this.#memory,
      files: new OpenFiles(metrics, { limit: () => this.filesLimit, used: () => this.openFiles }),
      loop: NO_LAG,
      yieldTurn: async () => {
        if (this.turnMs > 0) turn ??= sleep(clock, this.turnMs).then(endTurn);
        if (turn) await turn;
      },
      utilization: () => this.utilization,
    };
  }
}
