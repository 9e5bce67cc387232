import type { PopId } from '../core/ids.ts';

/** Time in which the total of a PoP's reported requests halves, s. */
const HALF_LIFE_S = 23_040;
/** A total up to this always counts, because at first only one PoP may have clients. */
const VOLUME_MIN = 1_000;

interface Volume {
  readonly requests: number;
  readonly at: number;
}

const decayed = ({ requests, at }: Volume, now: number): number =>
  requests * 2 ** (Math.min(0, at - now) / HALF_LIFE_S);

/** Limits the requests that a faulty PoP can report, so that it cannot outweigh the others by large counts. */
export class ReportedVolumes<Pop extends string | number = PopId> {
  readonly #volumes = new Map<Pop, Volume>();

  /**
   * Adds the requests that a PoP reports for the time up to `now`, s. Returns the share of them that counts, 0 … 1:
   * more than `maxFaulty` PoPs must have reported as many in total.
   */
  add(pop: Pop, requests: number, now: number, maxFaulty: number): number {
    const before = this.#volumes.get(pop);
    const own = (before ? decayed(before, now) : 0) + requests;
    this.#volumes.set(pop, { requests: own, at: now });
    const volumes = [...this.#volumes.values()].map((one) => decayed(one, now)).sort((a, b) => b - a);
    return Math.min(1, Math.max(VOLUME_MIN, volumes[maxFaulty] ?? own) / Math.max(1e-9, own));
  }
}
