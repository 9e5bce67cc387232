import { LastRequests } from '../../../protocol/placement/last-requests.ts';
import type { Replay } from './replay.ts';

/** How often a PoP checks the demand for a response in each lifetime. */
const CHECKS_PER_LIFETIME = 4;

/** Renews the responses of one PoP before they expire, as long as it expects a request from any PoP. Times are s. */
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

  advance(replay: Replay): void {
    const step = this.#lifetime / CHECKS_PER_LIFETIME;
    // Responses are also renewed during the pauses of a trace.
    for (; this.#checkAt <= replay.now && this.#watched.size > 0; this.#checkAt += step) {
      for (const resource of this.#watched) {
        if (this.#lastRequests.recursWithin(resource, this.#lifetime, this.#checkAt))
          replay.refresh(this.#pop, resource, this.#checkAt, this.#checkAt + step);
        else this.#watched.delete(resource);
      }
    }
    this.#checkAt = Math.max(this.#checkAt, replay.now);
  }
}
