import { type LibcFunction, libcFunction } from './libc.ts';

/** Parameters of `mallopt`. */
const M_TRIM_THRESHOLD = -1;
const M_MMAP_THRESHOLD = -3;
/** Free memory that stays at the end of each thread's arena, bytes. */
const ARENA_SLACK_BYTES = 2 * 1024 * 1024;
/** Size from which a buffer gets pages of its own, bytes. For chunks, the page faults would cost too much. */
const MAPPED_BYTES = 4 * 1024 * 1024;

let mallocTrim: Promise<LibcFunction | undefined> | undefined;

/** Returns the memory of freed buffers. glibc would keep the peak for ever, and add to it as its free lists fragment. */
export async function trimAllocator(): Promise<void> {
  mallocTrim ??= fixThresholds().then(() => libcFunction('int malloc_trim(size_t)'));
  (await mallocTrim)?.(0);
}

/** `malloc_trim` leaves the ends of the arenas alone, and glibc would raise their slack with each larger buffer, to 64 MiB. */
async function fixThresholds(): Promise<void> {
  const mallopt = await libcFunction('int mallopt(int, int)');
  mallopt?.(M_TRIM_THRESHOLD, ARENA_SLACK_BYTES);
  mallopt?.(M_MMAP_THRESHOLD, MAPPED_BYTES);
}
