/** The settings that determine how much memory a PoP needs. */
interface Sizes {
  readonly storage: { readonly memory: number; readonly objects: number };
  readonly memory: { readonly history: number; readonly total?: number | undefined };
  readonly dns: { readonly threads: number };
}

const MIB = 1024 * 1024;
/** Resident memory of a busy PoP without its caches, of each further thread, and of each place in the index. */
const BASE_BYTES = 176 * MIB;
const THREAD_BYTES = 48 * MIB;
const OBJECT_BYTES = 16;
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
export function leastMemory({ storage, memory, dns }: Sizes): number {
  const threads = dns.threads > 1 ? dns.threads : 0;
  const needed =
    BASE_BYTES + threads * THREAD_BYTES + storage.objects * OBJECT_BYTES + storage.memory + memory.history;
  return MIB * Math.ceil(Math.max(needed + RESERVE.leastBytes, needed / (1 - RESERVE.share)) / MIB);
}

/** Returns the maximum size of a cache that is not set. In `smallest`, these caches have `LEAST_CACHE_BYTES`. */
export function fittedCacheBytes(smallest: Sizes): number {
  const spare = (smallest.memory.total ?? Number.POSITIVE_INFINITY) - leastMemory(smallest);
  return FITTED.leastBytes + MIB * Math.floor((FITTED.share * Math.max(0, spare)) / MIB);
}
