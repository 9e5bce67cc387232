// The count that every stored response has in its row: its recent uses and the time of the last one, in 32 bits. It ranks
// the long tail, for which the detailed counts of `decaying-counts.ts` have no room. Times are demand ms.

/** Time in which a use loses half of its weight. */
export const USE_HALF_LIFE_MS = 86_400_000;
const MINUTE_MS = 60_000;
/** The upper 20 bits have the minute of the last use, which repeats after two years. The others count sixteenths. */
const USES_BITS = 12;
const USES_MAX = 2 ** USES_BITS - 1;
const ONE_USE = 16;

const minuteOf = (now: number): number => Math.floor(now / MINUTE_MS) << USES_BITS;

/** A last use up to this far in the future means that the clock has been set back, and counts as now. */
const AHEAD_MS = 86_400_000;
/** Idle times are not told apart beyond this. */
const IDLE_MAX_MS = 180 * 86_400_000;

/** Returns the time since the last use. */
export const idleMsOf = (count: number, now: number): number =>
  Math.max(0, MINUTE_MS * ((minuteOf(now + AHEAD_MS) - (count & ~USES_MAX)) >>> USES_BITS) - AHEAD_MS);

/** Keeps the minute of an unused response from coming round again. The store applies it whenever it saves its counts. */
export const aged = (count: number, now: number): number =>
  idleMsOf(count, now) > IDLE_MAX_MS ? (minuteOf(now - IDLE_MAX_MS) | 1) >>> 0 : count;

export const usesOf = (count: number, now: number): number =>
  ((count & USES_MAX) / ONE_USE) * 2 ** (-idleMsOf(count, now) / USE_HALF_LIFE_MS);

/** Returns a count after another use. That of a new response is 0. */
export const withUse = (count: number, now: number): number =>
  (minuteOf(now) | Math.min(USES_MAX, Math.round(ONE_USE * (usesOf(count, now) + 1)))) >>> 0;
