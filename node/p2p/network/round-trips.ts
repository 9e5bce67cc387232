import { NEAR_MS } from '../../../protocol/placement/miss-cost.ts';

/** Number of recent pings that are kept. */
const SAMPLES = 24;
/** Number of the fastest pings that must agree before a peer counts as distant. */
export const AGREEING = 4;
/** How far the path may be below the fastest ping, as a multiple of the spread of the fastest pings. */
const SPREADS = 2;

/**
 * The recent pings to one peer. A stall of either PoP lengthens a ping as a distance does. But a distance adds the same
 * time to every ping, while stalls scatter them.
 */
export class RoundTrips {
  readonly #samples: number[] = [];
  #measuredMs: number | undefined;
  #withoutStallsMs = NEAR_MS;

  /** The fastest ping, ms. The path is not slower than that. */
  get measuredMs(): number | undefined {
    return this.#measuredMs;
  }

  /** The fastest ping, but at most `NEAR_MS` until pings have shown that the peer is distant, ms. */
  get withoutStallsMs(): number {
    return this.#withoutStallsMs;
  }

  add(ms: number): void {
    if (this.#samples.push(ms) > SAMPLES) this.#samples.shift();
    const sorted = this.#samples.toSorted((a, b) => a - b);
    const [fastest = ms] = sorted;
    const spread = (sorted[AGREEING - 1] ?? Number.POSITIVE_INFINITY) - fastest;
    this.#measuredMs = fastest;
    this.#withoutStallsMs = fastest - SPREADS * spread > NEAR_MS ? fastest : Math.min(fastest, NEAR_MS);
  }
}
