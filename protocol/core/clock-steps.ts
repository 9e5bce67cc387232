// A wall clock can be wrong by hours or years, and is then corrected in one step: a machine boots with its hardware
// clock on local time, and NTP sets it right some seconds later. Whatever was dated meanwhile now lies in the future.
// Code that waits for such a time, or keeps the later of two times, would stay wrong for as long as the error was large.
//
// - Pauses and timeouts in memory use the monotonic clock, or `ElapsedTime`.
// - Something that is dated in the future is not trusted: a response is stale, and a signature or window is made again.
// - A future time that ends something moves to now, and what it has ended stays ended (`node/daemon/clock-watch.ts`).
// - Numbers of notices, purge fences and the versions of a resource never fall, even if they began as a wrong time.
//   So peers accept them as mere numbers, and the next version is one higher.
// - A clock that steps back may also have become wrong. So a drain or preload is never dated again. It ends at the latest
//   when it has lasted its length by the monotonic clock.

/** Largest lead over the local clock that small corrections and the clocks of other PoPs explain, ms. */
export const LEAD_MAX_MS = 120_000;

/** Whether only a wrong clock explains that something has happened `at` a time. Both are ms. */
export const isInFuture = (at: number, now: number): boolean => at > now + LEAD_MAX_MS;

/**
 * Whether a version that began as a time, Unix ms, is higher than even a wrong clock explains. Without a limit, a faulty PoP
 * could make its version final. Any limit that moves with the clock leaves room for a higher one.
 */
export const isAbsurdVersion = (version: number, now: number): boolean =>
  version > now + 1_000 * 365 * 86_400_000;

/** Whether a pause of `lengthMs` still lasts. One that would begin after `now` has ended, unless it is endless. */
export const lasts = (until: number, lengthMs: number, now: number): boolean =>
  now < until && (until === Number.POSITIVE_INFINITY || !isInFuture(until - lengthMs, now));

/** Moves the times that lie in the future to `now`. */
export function moveToNow(times: Float64Array, now: number): void {
  times.forEach((time, index) => {
    if (time > now) times[index] = now;
  });
}

/** A time for the timers of a state machine that is told only the wall clock. It leaves out the steps back. */
export class ElapsedTime {
  now = 0;
  #wall = 0;

  advance(wall: number): void {
    this.now += Math.max(0, wall - this.#wall);
    this.#wall = wall;
  }
}
