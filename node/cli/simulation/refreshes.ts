import { LastRequests } from '../../../protocol/placement/last-requests.ts';
import type { Utility } from '../../../protocol/placement/utility.ts';
import type { Replay } from './replay.ts';

/** How often a PoP checks the demand for a response in each lifetime. */
const CHECKS_PER_LIFETIME = 4;

/** Renews the responses of one PoP before they expire, while recent requests at any PoP, or its forecast, promise another one. Times are s. */
export class Refreshes {
  readonly #pop: number;
  readonly #lifetime: number;
  readonly #lastRequests: LastRequests;
  readonly #watched = new Set<number>();
  #checkAt = 0;

  constructor(pop: number, lifetime: number, resources: number) {
    this.#pop = pop;
    this.#lifetime = lifetime;
    this.#lastRequests = new LastRequests(resources);
  }

  /** Records requests of this PoP's clients, or those in another PoP's summary of the last `span`. */
  add(resource: number, now: number, requests: number, span = 0): void {
    this.#lastRequests.add(resource, now, requests, span);
    this.#watched.add(resource);
  }

  /** Watches resources for which a new forecast expects requests. They may have expired long ago. */
  resume(resources: readonly number[], replay: Replay, utility: Utility): void {
    for (const resource of resources) {
      if (!utility.isWorthRefreshing(resource, this.#lifetime, replay.now)) continue;
      this.#watched.add(resource);
      replay.refresh(this.#pop, resource, replay.now, this.#checkAt);
    }
  }

  advance(replay: Replay, utility: Utility): void {
    const step = this.#lifetime / CHECKS_PER_LIFETIME;
    // Responses are also renewed during the pauses of a trace.
    for (; this.#checkAt <= replay.now && this.#watched.size > 0; this.#checkAt += step) {
      for (const resource of this.#watched) {
        const isExpected =
          utility.isWorthRefreshing(resource, this.#lifetime, this.#checkAt) ||
          this.#lastRequests.recursWithin(resource, this.#lifetime, this.#checkAt);
        if (isExpected) replay.refresh(this.#pop, resource, this.#checkAt, this.#checkAt + step);
        else this.#watched.delete(resource);
      }
    }
    this.#checkAt = Math.max(this.#checkAt, replay.now);
  }
}
