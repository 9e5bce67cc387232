import type { Clock } from '../../core/ports/clock.ts';

/** Largest difference between two clocks that the delay of one message explains, ms. */
export const CLOCK_ERROR_MS = 30_000;
/** Largest difference that is harmless, ms. HTTP dates count seconds, and servers cache theirs for one or two. */
export const SKEW_MAX_MS = 2_000;
/** Number of times in a row that must show a smaller error than `CLOCK_ERROR_MS`. */
const DISAGREEMENTS_MIN = 3;
export const CLOCK_REMEDY = 'synchronize the clock with NTP, for example with `timedatectl set-ntp true`';
/** A time is preferred to worse ones for `PREFERRED_MS`, and then still used until `USED_MS`. */
const PREFERRED_MS = 10 * 60_000;
const USED_MS = 60 * 60_000;

/**
 * Compares this clock with the times that a peer or the origins send. The closest recent one counts, because a message
 * can be late, and one of several origins can be wrong.
 */
export class OtherClock {
  readonly #clock: Clock;
  /** Unix ms, and the monotonic time of its arrival. With that, a jump of this clock shows without a new message. */
  #best: { readonly time: number; readonly at: number } | undefined;
  #disagreements = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Records a time that has just arrived, Unix ms. */
  add(time: number): void {
    this.#disagreements = Math.abs(this.#clock.now() - time) > SKEW_MAX_MS ? this.#disagreements + 1 : 0;
    const keptMs = this.aheadMs(PREFERRED_MS);
    if (keptMs === undefined || Math.abs(this.#clock.now() - time) <= Math.abs(keptMs))
      this.#best = { time, at: this.#clock.monotonic() };
  }

  /** Whether the last times have all differed by more than `SKEW_MAX_MS`. */
  get keepsDisagreeing(): boolean {
    return this.#disagreements >= DISAGREEMENTS_MIN;
  }

  /** Returns the time by which this clock is ahead, ms; negative if it is behind. */
  aheadMs(ageMaxMs = USED_MS): number | undefined {
    if (!this.#best) return undefined;
    const ageMs = this.#clock.monotonic() - this.#best.at;
    return ageMs > ageMaxMs ? undefined : this.#clock.now() - this.#best.time - ageMs;
  }
}

/**
 * Returns the time by which this clock is ahead of most other clocks, ms, given how far it is ahead of each. Of an even
 * number, the closer half decides, so that one wrong peer does not make its only neighbor look wrong.
 */
export const clockErrorOf = (aheadMs: readonly number[]): number | undefined =>
  aheadMs.toSorted((a, b) => Math.abs(a) - Math.abs(b))[Math.floor((aheadMs.length - 1) / 2)];
