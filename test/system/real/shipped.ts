/** Flags for a PoP as operators run it: with HTTP threads, even on a machine with too few cores to get them by default. */
export const AS_SHIPPED: readonly string[] = ['--http-threads', '2'];
