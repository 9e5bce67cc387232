import { moveToNow } from '../core/clock-steps.ts';

/** Time within which a warmed replica should be used, s. */
export const WARM_AHEAD_S = 6 * 3_600;
/** Share of the storage that one warming may fill. The rest is for what clients request in the meantime. */
export const WARM_SHARE = 0.8;
/** Time from a purge to its warming, real ms. The purge has reached all PoPs by then, and so have those of its burst. */
export const SETTLE_MS = 2_000;
/** Maximum concurrent pulls from peers. */
export const PULLS_MAX = 16;
/** Warmed replicas in a row that the next purge removes unused, after which a resource waits for a client. */
const UNUSED_STREAK_MAX = 3;

/** Remembers which numbered resources were purged at this PoP. Times are in seconds. */
export class PurgeHistory {
  readonly #purgedAt: Float64Array;
  readonly #unusedStreak: Uint8Array;

  constructor(capacity: number) {
    this.#purgedAt = new Float64Array(capacity);
    this.#unusedStreak = new Uint8Array(capacity);
  }

  /** `wasUnused`: whether the purge has removed a replica that was warmed after an earlier purge, and never used. */
  add(resource: number, now: number, wasUnused: boolean): void {
    this.#purgedAt[resource] = now;
    if (wasUnused)
      this.#unusedStreak[resource] = Math.min(UNUSED_STREAK_MAX, (this.#unusedStreak[resource] ?? 0) + 1);
  }

  requested(resource: number): void {
    this.#unusedStreak[resource] = 0;
  }

  isPurgedSince(resource: number, time: number): boolean {
    const purgedAt = this.#purgedAt[resource] ?? 0;
    return purgedAt > 0 && purgedAt >= time;
  }

  /** Whether a resource is purged more often than it is requested. */
  isPurgedTooOften(resource: number): boolean {
    return this.#unusedStreak[resource] === UNUSED_STREAK_MAX;
  }

  clear(resource: number): void {
    this.#purgedAt[resource] = 0;
    this.#unusedStreak[resource] = 0;
  }

  /** See `Utility.setBack`. */
  setBack(now: number): void {
    moveToNow(this.#purgedAt, now);
  }
}
