import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Key16, PopId } from '../../../protocol/core/ids.ts';

/** Maximum number of cached resources per thread, about 200 bytes each. */
const MAX_CACHED = 65_536;
/** Age at which an entry is refreshed. The stale entry is used during the refresh. */
const STALE_MS = 5_000;
/** How long lookups are collected into one batch. */
const GATHER_MS = 20;
/** Maximum lookups per batch, so that a flood of random names cannot overload the main thread. */
const MAX_BATCH = 1_024;

type Held = readonly (readonly [key16: Key16, pops: readonly PopId[]])[];

/** Looks up the holders of resources on the main thread. */
export type AskHolders = (keys: readonly Key16[]) => Promise<Held>;

/**
 * A worker thread's cache of which PoPs store a resource. The first query for a resource is routed like its site and
 * starts a lookup. Later queries are routed to a holder.
 */
export class HolderCache {
  readonly #ask: AskHolders;
  readonly #now: () => number;
  readonly #known = new BoundedMap<Key16, { pops: readonly PopId[]; at: number }>(MAX_CACHED);
  readonly #waiting = new Set<Key16>();
  #gathering = false;

  /** `now` is monotonic, ms. */
  constructor(ask: AskHolders, now: () => number) {
    this.#ask = ask;
    this.#now = now;
  }

  get(key16: Key16): readonly PopId[] | undefined {
    const known = this.#known.get(key16);
    if ((!known || this.#now() - known.at > STALE_MS) && this.#waiting.size < MAX_BATCH) {
      this.#waiting.add(key16);
      if (!this.#gathering) {
        this.#gathering = true;
        setTimeout(() => void this.#refresh(), GATHER_MS);
      }
    }
    return known?.pops;
  }

  async #refresh(): Promise<void> {
    const keys = [...this.#waiting];
    this.#waiting.clear();
    this.#gathering = false;
    try {
      const at = this.#now();
      for (const [key16, pops] of await this.#ask(keys)) this.#known.set(key16, { pops, at });
    } catch {
      // The main thread is closing or busy. The next query retries the lookup.
    }
  }
}
