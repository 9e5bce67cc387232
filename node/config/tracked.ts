/** Bytes of the budget for each tracked file. Ranking needs the counts of several times as many files as are stored. */
const BUDGET_BYTES = 24 * 1024;
/** Memory for one of them, the share of all memory that they may take, and their maximum number. */
const MEMORY = { bytes: 180, share: 1 / 12, max: 3_000_000 };
/** At least one file is tracked for this many bytes of `memory.history`. */
const HISTORY_BYTES = 1_024;
/** A summary has at most half as many files, so all of them fit. */
const TRACKED_MIN = 8_192;

/** Returns the number of files whose requests are counted in detail. All arguments are bytes. */
export function trackedResources(budget: number, history: number, totalMemory: number): number {
  const byBudget = Math.min(budget / BUDGET_BYTES, (MEMORY.share * totalMemory) / MEMORY.bytes, MEMORY.max);
  return Math.floor(Math.max(TRACKED_MIN, history / HISTORY_BYTES, byBudget));
}
