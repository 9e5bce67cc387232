import type { World } from '../../protocol/core/ports/world.ts';
import { meterReads } from './inflow.ts';
import { type LoopLag, LoopLagMonitor } from './loop-lag.ts';
import { type Memory, MemoryMonitor } from './memory.ts';
import { OpenFiles } from './open-files.ts';

/** What a PoP can run out of: memory, open files, and time in its event loop. The simulator has a virtual one. */
export interface Machine {
  readonly memory: Memory;
  readonly files: OpenFiles;
  readonly loop: LoopLag;
  /** Resolves in the next turn of the event loop. Long turns show that the processor is short. */
  yieldTurn(): Promise<void>;
}

/** Measures this process from the calling thread, until `memory` is closed. `totalBytes` is `memory.total`. */
export function realMachine(
  totalBytes: number | undefined,
  world: Pick<World, 'clock' | 'metrics'>,
): Machine & { readonly memory: MemoryMonitor } {
  const memory = new MemoryMonitor(totalBytes, world);
  meterReads((bytes) => memory.took(bytes));
  return {
    memory,
    files: new OpenFiles(world.metrics),
    loop: new LoopLagMonitor(),
    // The tick lets it follow whatever else this turn schedules, such as a response for an HTTP thread.
    yieldTurn: () => new Promise((resolve) => process.nextTick(setImmediate, resolve)),
  };
}
