/** The settings that determine how much memory a PoP needs. */
interface Sizes {
  readonly storage: { readonly memory: number; readonly objects: number };
  readonly memory: { readonly history: number; readonly total?: number | undefined };
  readonly http: { readonly threads?: number | undefined };
  readonly dns: { readonly threads: number };
}

const MIB = 1024 * 1024;
/** Resident memory of a PoP without caches, of each further thread, and of each place in the index. */
const BASE_BYTES = 256 * MIB;
const THREAD_BYTES = 48 * MIB;
const OBJECT_BYTES = 16;
/** Further memory of a busy member, for compiled code, peer catalogues and forecasts. `leastMemory` excludes it. */
const BUSY_BYTES = 96 * MIB;
/** An HTTP thread also holds prepared responses and cached bodies. */
const HTTP_THREAD_BYTES = 96 * MIB;
const THREADS_MAX = 64;
/** More would wait for the main thread. */
const HASH_THREADS_MAX = 4;
/** Memory for garbage, and for growth between two measurements. V8 grows in steps of tens of megabytes. */
const RESERVE = { share: 0.2, leastBytes: 96 * MIB };
/** Size of a cache that the operator has not set: at least `leastBytes`, plus a share of the remaining memory. */
const FITTED = { share: 0.25, leastBytes: 16 * MIB };

/** The keys whose defaults shrink to fit `memory.total`. */
export const CACHE_KEYS = ['storage.memory', 'memory.history'] as const;
export const LEAST_CACHE_BYTES = FITTED.leastBytes;

/** Returns the part of a memory limit that clients must not fill. */
export const reserveOf = (totalBytes: number): number =>
  Math.max(RESERVE.leastBytes, RESERVE.share * totalBytes);

/** Returns the lowest `memory.total` that the PoP can keep, in whole MiB. */
export function leastMemory({ storage, memory, http, dns }: Sizes): number {
  const threadBytes = workersOf(dns) * THREAD_BYTES + workersOf(http) * HTTP_THREAD_BYTES;
  const needed = BASE_BYTES + threadBytes + storage.objects * OBJECT_BYTES + storage.memory + memory.history;
  return MIB * Math.ceil(Math.max(needed + RESERVE.leastBytes, needed / (1 - RESERVE.share)) / MIB);
}

/** In a setting, a single thread is the main thread. */
const workersOf = ({ threads = 1 }: Sizes['http']): number => (threads > 1 ? threads : 0);

/**
 * Returns the number of worker threads for clients; with 0, the main thread serves them. By default, it is the cores less
 * one, as far as they fit into half of the spare memory. Even a single core gets a worker: the system interrupts the main
 * thread for a hit, which its event loop cannot do.
 */
export function httpWorkers(sizes: Sizes, cores: number, totalBytes: number): number {
  if (sizes.http.threads !== undefined) return workersOf(sizes.http);
  const fitting = Math.floor((totalBytes - leastMemory(sizes)) / 2 / HTTP_THREAD_BYTES);
  return Math.max(0, Math.min(Math.max(1, cores - 1), fitting, THREADS_MAX));
}

/** Returns the maximum number of threads that hash. They only save time, so a busy member must have the memory for them. */
export function hashThreads(sizes: Sizes, cores: number, totalBytes: number): number {
  const fitting = Math.floor((totalBytes - leastMemory(sizes) - BUSY_BYTES) / THREAD_BYTES);
  return Math.max(0, Math.min(Math.ceil(cores / 2), fitting, HASH_THREADS_MAX));
}

/** Returns the maximum size of a cache that is not set. In `smallest`, these caches have `LEAST_CACHE_BYTES`. */
export function fittedCacheBytes(key: string, smallest: Sizes, totalBytes: number): number {
  // Bodies yield first, because the disk has them too.
  const spare = totalBytes - leastMemory(smallest) - (key === 'storage.memory' ? BUSY_BYTES : 0);
  return FITTED.leastBytes + MIB * Math.floor((FITTED.share * Math.max(0, spare)) / MIB);
}
