// These flags apply to all threads. Modules that are loaded after a change miss Node's cache of compiled code.
import { PerformanceObserver } from 'node:perf_hooks';
import { getHeapSpaceStatistics, setFlagsFromString } from 'node:v8';

/**
 * Calls after which V8 compiles a function with its best compiler. With the usual 3,000, a quiet PoP spends more time
 * on compiling than it saves. A busy one reaches this number within seconds.
 */
const CALLS_BEFORE_TURBOFAN = 12_000;
/** Size from which the young generation no longer grows. On a large machine, V8 would take 128 MiB. */
const YOUNG = { shareOfTotal: 1 / 32, bytesMax: 12 * 1024 * 1024 };

/** Sets V8's compilers up for code that runs for months. Call it after the start, whose code runs only once. */
export function tuneCompilers(): void {
  setFlagsFromString(`--invocation-count-for-turbofan=${CALLS_BEFORE_TURBOFAN}`);
  // Otherwise, the rarer ways of a request stay in the interpreter, and are compiled again after each pause.
  for (const flag of ['always-sparkplug', 'no-lazy-feedback-allocation', 'no-flush-bytecode'])
    setFlagsFromString(`--${flag}`);
}

/** Replaces the limits of V8's heaps that depend on the size of the machine. */
export function tuneHeaps(totalBytes: number): void {
  // On a large machine, V8 would let the heap grow to four times its live size between collections.
  setFlagsFromString('--heap-growing-percent=30');
  // Otherwise, new buffers count against a small allowance, and cause a full collection every few seconds.
  if (process.versions.v8.startsWith('13.'))
    setFlagsFromString('--external-memory-accounted-in-global-limit');
  limitYoungGeneration(Math.min(YOUNG.bytesMax, YOUNG.shareOfTotal * totalBytes));
}

/** V8 reads the maximum size only at its start, but the growth factor in each collection. */
function limitYoungGeneration(bytes: number): void {
  let factor = 2;
  const adjust = () => {
    const young = getHeapSpaceStatistics().find(({ space_name }) => space_name === 'new_space');
    const wanted = (young?.space_size ?? 0) < bytes ? 2 : 1;
    if (wanted !== factor) setFlagsFromString(`--semi-space-growth-factor=${wanted}`);
    factor = wanted;
  };
  new PerformanceObserver(adjust).observe({ entryTypes: ['gc'] });
}
