import { codeOf } from '../../protocol/core/errors.ts';
import { sleep } from '../../protocol/core/ports/waiting.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { Replica } from '../../protocol/core/replica.ts';
import type { Store } from '../storage/storage.ts';
import type { ClockWatch } from './clock-watch.ts';

// A response that a wrong clock has dated eight hours ahead is stale after the correction. But if no client requests it, it
// would be fresh when its date comes. So the store is searched, and such responses are deleted shortly before that.
//
// They are not deleted at once, because the step back may be the error. A machine that boots in 1970 would lose its cache.

/** Time by which a search begins before the next wrong date, real ms. It deletes the responses of twice that time. */
const AHEAD_MS = 600_000;
/** Largest step back that is not worth reading the whole store, real ms. */
const IGNORED_MS = 10_000;

/** Deletes the responses with dates in the future before those come. */
export class MisdatedResponses {
  readonly #store: Pick<Store, 'replicas'>;
  readonly #watch: Pick<ClockWatch, 'latest'>;
  readonly #world: World;
  /** Time of the next search, real Unix ms. */
  #dueAt = 0;
  #isSearching = false;
  #isStopped = false;

  constructor(store: Pick<Store, 'replicas'>, watch: Pick<ClockWatch, 'latest'>, world: World) {
    this.#store = store;
    this.#watch = watch;
    this.#world = world;
  }

  /** Call it when the clock has been set back, or a disk has returned. */
  suspect(): void {
    this.#dueAt = 0;
  }

  /** Begins a search if one is due. Call it at regular intervals. Never rejects. */
  async tick(): Promise<void> {
    const { clock, log } = this.#world;
    if (this.#isSearching || clock.now() < this.#dueAt) return;
    this.#dueAt = Number.POSITIVE_INFINITY;
    if (this.#watch.latest <= clock.now() + IGNORED_MS) return;
    this.#isSearching = true;
    try {
      for await (const _ of this.#store.replicas.deleteWhere((replica) => this.#isImminent(replica))) {
        if (this.#isStopped) return;
        await sleep(clock, 0);
      }
    } catch (error) {
      if (!this.#isStopped)
        log.warn('responses with wrong dates could not be deleted', { code: codeOf(error) });
      this.#dueAt = Math.min(this.#dueAt, clock.now() + AHEAD_MS);
    } finally {
      this.#isSearching = false;
    }
  }

  stop(): void {
    this.#isStopped = true;
  }

  /** Schedules a search for a later date. */
  #isImminent({ receivedAt }: Replica): boolean {
    const { clock, demand } = this.#world;
    const leadMs = Math.floor((receivedAt - demand.now()) / demand.speed);
    if (leadMs <= 2 * AHEAD_MS) return leadMs > 0;
    this.#dueAt = Math.min(this.#dueAt, clock.now() + leadMs - AHEAD_MS);
    return false;
  }
}
