/** Real time. `now` is Unix time, ms, and may jump. `monotonic` never decreases and starts at an arbitrary time. */
export interface Clock {
  now(): number;
  monotonic(): number;
  /** Calls `fn` once after `delayMs`. Returns a function that cancels the timer. */
  after(delayMs: number, fn: () => void): () => void;
}

/**
 * The demand clock: offset + speed × real time, Unix ms. Windows, rings, seasons, announcements and TTLs use it;
 * consensus, gossip, transfers and deadlines use real time. In production the two are the same.
 */
export interface DemandClock {
  readonly speed: number;
  now(): number;
  /** Converts real time to demand time, Unix ms. */
  at(realMs: number): number;
}
