// These flags apply to all threads. Modules that are loaded after a change miss Node's cache of compiled code.
import { availableParallelism } from 'node:os';
import { constants, type PerformanceEntry, PerformanceObserver } from 'node:perf_hooks';
import { getHeapSpaceStatistics, setFlagsFromString } from 'node:v8';
import { HeapPace } from './heap-pace.ts';
import { residentBytes } from './memory.ts';

/** Sets V8's compilers up for code that runs for months. Call it after the start, whose code runs only once. */
export function tuneCompilers(): void {
  // Otherwise, the rarer ways of a request stay in the interpreter, and are compiled again after each pause.
  for (const flag of ['always-sparkplug', 'no-lazy-feedback-allocation', 'no-flush-bytecode'])
    setFlagsFromString(`--${flag}`);
}

/**
 * Replaces the limits of V8's heaps that depend on the size of the machine. Call the result after the start, whose many
 * collections are no sign of load.
 */
export function tuneHeaps(totalBytes: number): () => void {
  const pace = new HeapPace(totalBytes);
  // A collection waits for its helpers, which get no core beside a busy main thread and a busy HTTP thread.
  const hasSpareCores = availableParallelism() > 2;
  const flags = new Map<string, number | boolean>();
  const set = (flag: string, value: number | boolean) => {
    const text = typeof value === 'number' ? `--${flag}=${value}` : `--${value ? '' : 'no-'}${flag}`;
    if (flags.get(flag) !== value) setFlagsFromString(text);
    flags.set(flag, value);
  };
  const adjust = () => {
    const { percent, youngBytes, isParallel } = pace.room(
      performance.now(),
      () => residentBytes() ?? totalBytes,
    );
    const young = getHeapSpaceStatistics().find(({ space_name }) => space_name === 'new_space');
    set('heap-growing-percent', percent);
    set('parallel-scavenge', isParallel && hasSpareCores);
    set('concurrent-array-buffer-sweeping', isParallel);
    // V8 reads the maximum size only at its start, but the growth factor in each collection.
    set('semi-space-growth-factor', (young?.space_size ?? 0) < youngBytes ? 2 : 1);
  };
  adjust();
  let startedAt = Number.POSITIVE_INFINITY;
  new PerformanceObserver((list) => {
    for (const entry of list.getEntries()) {
      const kind = entry.startTime > startedAt && kindOf(entry);
      if (kind) pace.collected(kind, entry.startTime);
    }
    adjust();
  }).observe({ entryTypes: ['gc'] });
  return () => {
    startedAt = performance.now();
  };
}

/** Returns what a collection has covered, if that had grown to its limit. */
function kindOf(entry: PerformanceEntry): 'full' | 'young' | undefined {
  const { kind, flags } = (
    entry as PerformanceEntry & { readonly detail: { readonly kind: number; readonly flags: number } }
  ).detail;
  if (flags & constants.NODE_PERFORMANCE_GC_FLAGS_FORCED) return undefined;
  if (kind === constants.NODE_PERFORMANCE_GC_MINOR) return 'young';
  return kind === constants.NODE_PERFORMANCE_GC_MAJOR ? 'full' : undefined;
}
