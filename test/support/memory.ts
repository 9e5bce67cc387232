import type { LoopLag } from '../../node/platform/loop-lag.ts';
import type { Lack, Memory, ProcessMemory } from '../../node/platform/memory.ts';
import { OpenFiles } from '../../node/platform/open-files.ts';
import { CountingMetrics } from './step-clock.ts';

const GIB = 2 ** 30;

/** Memory whose level a test sets. */
export class SetMemory implements Memory {
  spareBytes = GIB;
  isExhausted = false;
  rejected = 0;
  readonly limit = {
    max: GIB,
    reject: (times = 1) => {
      this.rejected += times;
    },
    record: () => undefined,
  };
  readonly #sheds = [] as ((lack: Lack) => boolean)[];

  /** Sets the level, and reports it as a measurement would. */
  measure(level: 'ample' | 'short' | 'exhausted' | 'critical', lackingBytes = 1): void {
    this.spareBytes = level === 'ample' ? GIB : 0;
    this.isExhausted = level === 'exhausted' || level === 'critical';
    const lack = {
      exhaustedBytes: this.isExhausted ? lackingBytes : -1,
      criticalBytes: level === 'critical' ? lackingBytes : -1,
    };
    if (level !== 'ample') for (const shed of this.#sheds) shed(lack);
  }

  readonly received = () => undefined;
  readonly took = () => undefined;

  onShort(shed: (lack: Lack) => boolean): void {
    this.#sheds.push(shed);
  }
}

/** A process of this size, whose sockets go on reading. The real ones would stay held under a clock that stands still. */
export const processOf = (resident: number): ProcessMemory => ({
  machineBytes: () => GIB,
  measure: () => ({ resident, heap: 0, heapMax: Number.POSITIVE_INFINITY }),
  freeIdle: () => undefined,
  collectGarbage: () => undefined,
  trim: () => undefined,
  holdReads: () => () => undefined,
});

/** An event loop that is never behind. */
export const NO_LAG: LoopLag = { watch: () => () => undefined, lagMs: () => 0 };

/** A machine on which nothing runs out unless a test says so, and whose turns take no time. */
export const ampleMachine = () => ({
  memory: new SetMemory(),
  files: new OpenFiles(new CountingMetrics(), { limit: () => undefined, used: () => 0 }),
  loop: NO_LAG,
  yieldTurn: () => Promise.resolve(),
});
