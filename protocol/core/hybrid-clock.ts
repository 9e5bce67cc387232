import { PresageError } from './errors.ts';
import type { PopId } from './ids.ts';
import type { Stamp } from './replica.ts';

/**
 * Maximum lead of a received timestamp over the local clock, ms. NTP keeps PoPs within 100 ms, so a larger lead means a
 * wrong clock.
 */
export const MAX_DRIFT_MS = 60_000;
/** Maximum number of timestamps within one ms. */
const MAX_COUNTER = 2 ** 32 - 1;

/**
 * Hybrid logical clock (Kulkarni et al., "Logical Physical Clocks", OPODIS 2014). Its timestamps follow the wall clock
 * but never decrease, and are later than every observed timestamp. They order versions of content. They are never
 * compared with purges.
 */
export class HybridClock {
  readonly pop: PopId;
  #time = 0;
  #counter = 0;

  constructor(pop: PopId) {
    this.pop = pop;
  }

  /** Returns a new timestamp, later than all earlier ones. `wallMs` is Unix time, ms. */
  next(wallMs: number): Stamp {
    const wall = Math.max(0, Math.floor(wallMs));
    if (wall > this.#time) {
      this.#time = wall;
      this.#counter = 0;
    } else this.#bump();
    return { time: this.#time, counter: this.#counter, pop: this.pop };
  }

  /** Follows a wall clock that has been set back, so that its timestamps order first versions again. See `stampAfter`. */
  setBack(wallMs: number): void {
    if (this.#time > wallMs + MAX_DRIFT_MS) this.#time = Math.floor(wallMs);
  }

  /** Whether a timestamp is so far in the future that its clock must be wrong. */
  tooFarAhead(stamp: Stamp, wallMs: number): boolean {
    return stamp.time > wallMs + MAX_DRIFT_MS;
  }

  /** Advances this clock to a received timestamp. Throws `CLOCK_SKEW` if that is too far in the future. */
  observe(stamp: Stamp, wallMs: number): void {
    if (this.tooFarAhead(stamp, wallMs)) {
      const aheadMs = stamp.time - Math.floor(wallMs);
      throw new PresageError('CLOCK_SKEW', `a timestamp of ${stamp.pop} is ${aheadMs} ms ahead`, { aheadMs });
    }
    if (stamp.time > this.#time) {
      this.#time = stamp.time;
      this.#counter = stamp.counter;
    } else if (stamp.time === this.#time) this.#counter = Math.max(this.#counter, stamp.counter);
  }

  #bump(): void {
    if (this.#counter >= MAX_COUNTER) {
      this.#time += 1;
      this.#counter = 0;
    } else this.#counter += 1;
  }
}

/** Returns `stamp`, or else the first one after `earlier`. The versions of a resource rise even if the clock has fallen. */
export const stampAfter = (earlier: Stamp, stamp: Stamp): Stamp =>
  compareStamps(stamp, earlier) > 0 ? stamp : { time: earlier.time + 1, counter: 0, pop: stamp.pop };

/** Compares timestamps by time, then by counter, then by PoP id. */
export function compareStamps(a: Stamp, b: Stamp): number {
  if (a.time !== b.time) return a.time - b.time;
  if (a.counter !== b.counter) return a.counter - b.counter;
  return a.pop < b.pop ? -1 : a.pop > b.pop ? 1 : 0;
}
