import { getPriority, setPriority } from 'node:os';

/**
 * Steps of niceness. They give a thread the weight of nine others, so it outweighs five even while they all run.
 * `LimitNICE` in the unit must allow them.
 */
const STEPS = 10;

/**
 * Lets the calling thread go before the others of this process when cores are short. Otherwise, hits share a core equally
 * with the main thread and V8's four helpers. Lowering those instead would leave misses behind every other program.
 */
export function raisePriority(): void {
  // Elsewhere, the call would apply to the whole process.
  if (process.platform !== 'linux') return;
  try {
    setPriority(getPriority() - STEPS);
  } catch {
    // It needs CAP_SYS_NICE or RLIMIT_NICE. Without them, all threads stay equal.
  }
}
