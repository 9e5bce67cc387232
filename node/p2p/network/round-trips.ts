import { NEAR_MS } from '../../../protocol/placement/miss-cost.ts';

/** Number of recent pings that are kept. */
const SAMPLES = 24;
/** Number of the fastest pings that must agree before a peer counts as distant. */
export const AGREEING = 4;
/** How far the path may be below the fastest ping, as a multiple of the spread of the fastest pings. */
const SPREADS = { likely: 2, sure: 10 };

/**
 * The recent pings to one peer. A stall of either PoP lengthens a ping as a distance does. But a distance adds the same
 * time to every ping, while stalls scatter them.
 */
export class RoundTrips {
  readonly #samples: number[] = [];
  #measuredMs: number | undefined;
  #isDistant = false;
  #wasSure = false;

  /** The fastest ping, ms. The path is not slower than that. */
  get measuredMs(): number | undefined {
    return this.#measuredMs;
  }

  /** The fastest ping, but at most `NEAR_MS` until pings have shown that the peer is distant, ms. */
  get withoutStallsMs(): number {
    const ms = this.#measuredMs ?? NEAR_MS;
    return this.#isDistant ? ms : Math.min(ms, NEAR_MS);
  }

  add(ms: number): void {
    if (this.#samples.push(ms) > SAMPLES) this.#samples.shift();
    const sorted = this.#samples.toSorted((a, b) => a - b);
    const [fastest = ms] = sorted;
    const spread = (sorted[AGREEING - 1] ?? Number.POSITIVE_INFINITY) - fastest;
    this.#measuredMs = fastest;
    // Stalls that begin later cannot bring a distant peer nearer. A saturated PoP would then choose other parents.
    this.#wasSure = fastest > NEAR_MS && (this.#wasSure || fastest - SPREADS.sure * spread > NEAR_MS);
    this.#isDistant = this.#wasSure || fastest - SPREADS.likely * spread > NEAR_MS;
  }
}
